//! Ingests SST files into a tier durably.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rocksdb::{Options, SstFileWriter};

use super::Storage;
use crate::environment::CrashPoint;
use crate::error::{EngineError, Result, RocksContext, chain};
use crate::format::keys;
use crate::format::record::{self, RecordRef};
use crate::guard::Guard;
use crate::lease::RangeLease;
use crate::rocks::{REPETITION_SAMPLE_BYTES, is_repetitive, is_unreadable};
use crate::tier::identity;

/// A load waits for open snapshots in so many steps of this length.
const SNAPSHOT_POLLS: usize = 25;
const SNAPSHOT_POLL: Duration = Duration::from_millis(1);

impl Storage {
    /// A new file on the device of a tier: ingesting it then links, it does not copy.
    pub(crate) fn incoming_file(&self, tier: usize, generation: u64) -> PathBuf {
        let number = self.next_file_number();
        self.tiers[tier].layout.incoming().join(format!("{generation:016x}-{number:08x}.sst"))
    }

    /// A number for a file to ingest, unique in this opening.
    fn next_file_number(&self) -> u64 {
        self.file_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Ingests at least one record as a file. Their user keys ascend.
    pub(crate) fn ingest_records<'a>(
        &self,
        lease: &RangeLease,
        to: usize,
        records: impl Iterator<Item = (&'a [u8], RecordRef<'a>)> + Clone,
    ) -> Result<()> {
        let values = records.clone().map(|(_, record)| record.payload);
        let stride = values.clone().map(<[u8]>::len).sum::<usize>() / REPETITION_SAMPLE_BYTES;
        let options = if is_repetitive(values.step_by(stride.max(1))) {
            self.database.tier_options(to)
        } else {
            self.database.fast_options(to)
        };
        self.write_and_ingest(lease, to, &options, SNAPSHOT_POLLS, |writer| {
            let (mut data_key, mut buffer) = (Vec::new(), Vec::new());
            for (key, RecordRef { kind, version, attributes, payload }) in records {
                keys::encode_into(key, &mut data_key);
                record::encode_with(kind, version, attributes, payload, &mut buffer);
                writer.put(&data_key, &buffer).attempting("write a file for a slower tier")?;
            }
            Ok(())
        })
    }

    /// Ingests the file that `fill` writes.
    pub(crate) fn write_and_ingest(
        &self,
        lease: &RangeLease,
        to: usize,
        options: &Options,
        snapshot_polls: usize,
        fill: impl FnOnce(&mut SstFileWriter<'_>) -> Result<()>,
    ) -> Result<()> {
        let (file, mut writer) = (self.incoming_file(to, lease.generation()), SstFileWriter::create(options));
        let opened = writer.open(&file).attempting("create a file for a slower tier");
        let ingested = opened.and_then(|()| {
            fill(&mut writer)?;
            writer.finish().attempting("sync a file for a slower tier")?;
            self.tiers[to].medium_write(&*self.environment.clock, writer.file_size());
            self.environment.pass(CrashPoint::FileWritten)?;
            self.ingest(lease, to, vec![file.clone()], snapshot_polls)
        });
        if ingested.is_err() {
            // Else every failed try would leave its file until the store opens next, most of all on a full device. What
            // was ingested has a name of its own.
            let _ = std::fs::remove_file(&file);
        }
        ingested
    }

    /// Ingests files after syncing the log past what they contain: ingestion is durable at once, and without the sync
    /// a power loss would leave a slower tier newer than the faster one (I2).
    pub(crate) fn ingest_synced(&self, lease: &RangeLease, to: usize, files: Vec<PathBuf>) -> Result<()> {
        self.ingest(lease, to, files, 0)
    }

    fn ingest(&self, lease: &RangeLease, to: usize, files: Vec<PathBuf>, snapshot_polls: usize) -> Result<()> {
        if Guard::SyncBeforeIngest.on() {
            self.database.sync_wal()?;
        }
        self.environment.pass(CrashPoint::WalSynced)?;
        // RocksDB rewrites a file of the last level that was ingested under a snapshot, and most snapshots are brief.
        for _ in (0..snapshot_polls).take_while(|_| self.database.has_snapshot_from(u64::MAX)) {
            self.environment.clock.sleep(SNAPSHOT_POLL);
        }
        let _effect = lease.effect("ingesting into a slower tier")?;
        self.database.ingest(to, files).map_err(|error| self.unreadable_target(to, lease, error))?;
        // RocksDB links the file and syncs it, but then syncs the database's own folder instead of the tier's: where a
        // synced file does not keep its new name, what it replaces above must not go before the name is durable.
        // Failed once, the system may call the next sync of the folder good: nothing may build on it.
        if Guard::FolderSync.on() {
            identity::sync_folder(&self.tiers[to].layout.data())
                .inspect_err(|error| self.database.events.failure.set(chain(error)))?;
        }
        self.environment.pass(CrashPoint::Ingested)
    }

    /// A target whose own files cannot be read: that is damage of its range, not a failed write.
    fn unreadable_target(&self, to: usize, lease: &RangeLease, error: EngineError) -> EngineError {
        match error {
            EngineError::Rocks { source, .. } if is_unreadable(&source) => {
                self.read_error(to, lease.range().start(), source)
            }
            other => other,
        }
    }
}
