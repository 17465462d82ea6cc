//! Copying a chunk down: a sorted file that is ingested, or a logged batch when it is little.

use rocksdb::{SstFileWriter, WriteBatch};

use super::Mover;
use super::chunk::Candidate;
use crate::error::{Result, RocksContext};
use crate::format::record::{self, RecordKind};
use crate::lease::RangeLease;

/// Under so many bytes a batch is cheaper than a file of its own.
const SMALL: u64 = 256 << 10;

/// What becomes of a record in the target tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyAs {
    /// The record, as a value.
    Value,
    /// A tombstone record: there is a tier below.
    Tombstone,
    /// Removed from the target, the last tier: nothing is left below it.
    Delete,
}

/// A record and what becomes of it.
pub(crate) type Copy<'a> = (&'a Candidate, CopyAs);

impl Mover {
    /// Makes the copies of a chunk durable-after-the-log in `to`. The caller holds the lease; data keys ascend.
    pub(crate) fn copy_down(&self, lease: &RangeLease, to: usize, copies: &[Copy<'_>]) -> Result<u64> {
        let bytes: u64 = copies.iter().map(|(c, _)| c.bytes()).sum();
        if copies.is_empty() {
            return Ok(0);
        }
        if bytes < SMALL {
            self.copy_by_batch(lease, to, copies)?;
        } else {
            self.copy_by_file(lease, to, copies)?;
        }
        Ok(bytes)
    }

    fn copy_by_batch(&self, lease: &RangeLease, to: usize, copies: &[Copy<'_>]) -> Result<()> {
        let mut batch = WriteBatch::with_capacity_bytes(512 << 10);
        let mut buffer = Vec::new();
        let tier = self.storage.database.tier(to);
        for (candidate, copy_as) in copies {
            match encode(candidate, &candidate.payload, *copy_as, &mut buffer) {
                Some(record) => batch.put_cf(tier, &candidate.data_key, record),
                None => batch.delete_cf(tier, &candidate.data_key),
            }
        }
        let _effect = lease.effect("copying to a slower tier")?;
        self.storage.database.write(&batch, &self.storage.database.wal, "copy to a slower tier")
    }

    fn copy_by_file(&self, lease: &RangeLease, to: usize, copies: &[Copy<'_>]) -> Result<()> {
        let mut buffer = Vec::new();
        self.storage.write_and_ingest(lease, to, &self.storage.database.tier_options(to), 0, |writer| {
            copies.iter().try_for_each(|(candidate, copy_as)| {
                add_to_file(writer, candidate, &candidate.payload, *copy_as, &mut buffer)
            })
        })
    }
}

/// Appends the copy of a record to a file. `buffer` is scratch.
pub(super) fn add_to_file(
    writer: &mut SstFileWriter<'_>,
    candidate: &Candidate,
    payload: &[u8],
    copy_as: CopyAs,
    buffer: &mut Vec<u8>,
) -> Result<()> {
    match encode(candidate, payload, copy_as, buffer) {
        Some(record) => writer.put(&candidate.data_key, record),
        None => writer.delete(&candidate.data_key),
    }
    .attempting("write a file for a slower tier")
}

fn encode<'a>(candidate: &Candidate, payload: &[u8], copy_as: CopyAs, buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let kind = match copy_as {
        CopyAs::Value => RecordKind::Value,
        CopyAs::Tombstone => RecordKind::Tombstone,
        CopyAs::Delete => return None,
    };
    record::encode_with(kind, candidate.version, candidate.attributes, payload, buffer);
    Some(buffer)
}
