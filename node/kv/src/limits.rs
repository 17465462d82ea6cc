//! The bounds on the size of a write.

use prost::Message;
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_shard::operation::{Kind, Operation};

pub use crate::admission::MAX_MESSAGE_BYTES;
use crate::{ErrorKind, Result};

/// The memory of a waiting write, and of each of its changes and conditions, besides keys and values.
pub const WRITE_OVERHEAD_BYTES: usize = 1024;
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// The memory that a write holds until its shard answers.
pub(crate) fn memory_of(operation: &Operation) -> usize {
    let Some(Kind::Update(update)) = &operation.kind else { return WRITE_OVERHEAD_BYTES + operation.encoded_len() };
    let changes =
        update.changes.iter().map(|change| change.key.len() + change.value.as_ref().map_or(0, bytes::Bytes::len));
    let conditions = update.conditions.iter().map(|condition| condition.key.len());
    WRITE_OVERHEAD_BYTES + changes.chain(conditions).map(|bytes| bytes + CHANGE_OVERHEAD_BYTES).sum::<usize>()
}

/// Refuses a batch that a node with this much memory would not survive. Each replica holds about eight copies of a batch at once, and
/// again when it replays its log. One value of the largest size always passes.
pub(crate) fn fits_memory(bytes: usize, memory: u64) -> Result<()> {
    at_most("mutations", "bytes in memory, too many for the memory limit of this node", bytes, max_batch_bytes(memory))
}

pub(crate) fn max_batch_bytes(memory: u64) -> usize {
    usize::try_from(memory / 16).unwrap_or(usize::MAX).max(2 * MAX_VALUE_BYTES)
}

pub fn at_most(field: &str, what: &str, actual: usize, limit: usize) -> Result<()> {
    if actual > limit {
        return Err(ErrorKind::Invalid.error(format!("{field} has {actual} {what}, the limit is {limit}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use thermocline_proto::MAX_KEY_BYTES;

    use super::*;

    #[test]
    fn a_replicated_batch_is_refused_where_its_copies_would_not_fit_in_memory() {
        assert!(fits_memory(MAX_VALUE_BYTES + MAX_KEY_BYTES, 64 << 20).is_ok());
        assert!(fits_memory(MAX_MESSAGE_BYTES, 2 << 30).is_ok());
        let refused = fits_memory(64 << 20, 512 << 20).unwrap_err().to_string();
        assert!(refused.contains("memory limit") && refused.ends_with("the limit is 33554432"), "{refused}");
    }
}
