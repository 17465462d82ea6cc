//! A spill: one tier's part of a held snapshot is copied to a file on the slowest tier's device, and read from there.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::{BlockBasedOptions, DBCompressionType, Options, SstFileWriter};

use super::Held;
use crate::error::{EngineError, Result, RocksContext, chain};
use crate::format::keys;
use crate::range::KeyRange;
use crate::rocks::TableFile;

/// The snapshot's cursors wait while so many bytes are read.
const STEP_BYTES: usize = 4 << 20;
const BLOCK_BYTES: usize = 64 << 10;
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A data key and its encoded record.
type Entry = (Vec<u8>, Vec<u8>);

/// The spill of one tier.
#[derive(Default)]
pub(super) struct Spill {
    is_done: AtomicBool,
    /// When it may be tried, on the monotonic clock. Locked while it runs.
    not_before: Mutex<Duration>,
}

impl Held {
    pub(super) fn is_spilled(&self, tier: usize) -> bool {
        self.spills[tier].is_done.load(Ordering::SeqCst)
    }

    /// Whether it still has its RocksDB snapshot. The fastest tier is spilled first.
    pub(super) fn is_attached(&self) -> bool {
        !self.is_spilled(0)
    }

    /// An estimate of the bytes that a spill of each tier would copy.
    pub(super) fn spill_bytes(&self) -> Vec<u64> {
        let (storage, needed) = (&self.reader.storage, self.needed.lock().clone());
        storage.tier_bytes(&needed).unwrap_or_else(|_| vec![0; storage.tiers.len()])
    }

    /// Returns whether the tier is spilled. After a failure the snapshot reads the tier as before.
    pub(super) fn spill(&self, tier: usize) -> bool {
        let (storage, spill) = (&self.reader.storage, &self.spills[tier]);
        let mut not_before = spill.not_before.lock();
        if !self.is_spilled(tier) && storage.environment.clock.monotonic() >= *not_before {
            match self.try_spill(tier) {
                Ok(()) => spill.is_done.store(true, Ordering::SeqCst),
                Err(EngineError::Cancelled) => {}
                Err(error) => {
                    *not_before = storage.environment.clock.monotonic() + RETRY_AFTER;
                    let (tier, error) = (storage.tiers[tier].name(), chain(&error));
                    tracing::warn!(tier, error, "cannot spill a snapshot; it keeps space of the tier until it ends");
                }
            }
        }
        self.is_spilled(tier)
    }

    fn try_spill(&self, tier: usize) -> Result<()> {
        let (storage, range) = (&self.reader.storage, self.needed.lock().clone());
        let (slowest, bytes) = (storage.tiers.len() - 1, self.spill_bytes());
        // Without its RocksDB snapshot it pins whole files of the other tiers, so there must be room to spill those too.
        storage.space.admit_files(slowest, if self.is_attached() { bytes.iter().sum() } else { bytes[tier] })?;
        let path = storage.incoming_file(slowest, 0);
        let written = self.write_file(tier, &range, &path);
        let file = written.and_then(|()| TableFile::open(&path, path.with_extension("spill")));
        // The open file has a link of its own. Opening the store removes what is left.
        let _ = std::fs::remove_file(&path);
        let file = Arc::new(file?);
        self.reader.held_snapshots.adopt(Arc::clone(&file));
        self.view.lock().replace_tier(tier, &range, file);
        tracing::info!(
            tier = storage.tiers[tier].name(),
            bytes = bytes[tier],
            "spilled a snapshot to the slowest tier"
        );
        Ok(())
    }

    fn write_file(&self, tier: usize, range: &KeyRange, path: &Path) -> Result<()> {
        const ATTEMPT: &str = "write the spill file of a snapshot";
        let (storage, options) = (&self.reader.storage, file_options());
        let slowest = storage.tiers.len() - 1;
        let mut writer = SstFileWriter::create(&options);
        writer.open(path).attempting(ATTEMPT)?;
        let (start, end) = keys::bounds(range);
        let mut next = Some(start);
        while let Some(from) = next {
            if self.is_released.load(Ordering::Relaxed) || storage.is_closing() {
                return Err(EngineError::Cancelled);
            }
            storage.space.admit_move(slowest)?;
            let entries;
            (entries, next) = self.read_step(tier, range, &from)?;
            entries.iter().try_for_each(|(data_key, record)| writer.put(data_key, record)).attempting(ATTEMPT)?;
        }
        // A table file cannot be empty. No reader reaches this key.
        writer.put(end, []).and_then(|()| writer.finish()).attempting(ATTEMPT)?;
        storage.tiers[slowest].medium_write(&*storage.environment.clock, writer.file_size());
        Ok(())
    }

    /// A tier's entries from a data key on, and the data key that follows them.
    fn read_step(&self, tier: usize, range: &KeyRange, from: &[u8]) -> Result<(Vec<Entry>, Option<Vec<u8>>)> {
        self.view.lock().with_tier(tier, range, |iterator| {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            iterator.seek(from);
            while let Some((data_key, record)) = iterator.item().filter(|_| bytes < STEP_BYTES) {
                bytes += size_of::<Entry>() + data_key.len() + record.len();
                entries.push((data_key.to_vec(), record.to_vec()));
                iterator.next();
            }
            let near = keys::decode(from).unwrap_or(from);
            iterator.status().map_err(|error| self.reader.storage.read_error(tier, near, error))?;
            Ok((entries, iterator.key().map(<[u8]>::to_vec)))
        })
    }
}

/// The file is short-lived and only scanned: it has large blocks, a fast codec and no filter.
fn file_options() -> Options {
    let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
    table.set_block_size(BLOCK_BYTES);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options
}
