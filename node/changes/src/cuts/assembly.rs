//! Decides whether the nodes' reports form a cut. Pure.

use bytes::Bytes;
use prost::Message;
use thermocline_kv::printable;
use thermocline_proto::replica::v1::{CollectResponse, CollectedShard};
use thermocline_proto::{FIRST_OWN_KEY, MAX_BACKUP_MESSAGE_BYTES, v1};

/// Leaves room for the positions in a message.
const MAX_PENDING_BYTES: usize = MAX_BACKUP_MESSAGE_BYTES / 4 * 3;

/// Why reports are no cut. A later attempt may succeed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoCut {
    #[error("the shard of key \"{}\" has no responsive leader, or is being split or merged", printable(.0))]
    Missing(Bytes),
    #[error("a shard changed while its state was collected")]
    Changed,
    #[error("committed transactions have yet to apply {0} bytes, which is too much for one response")]
    TooLarge(usize),
}

/// The shards in key order.
pub(super) fn shards(reports: &[CollectResponse]) -> Vec<&CollectedShard> {
    let mut shards: Vec<_> = reports.iter().flat_map(|report| &report.shards).collect();
    shards.sort_by(|left, right| left.start.cmp(&right.start));
    shards
}

/// The shards' positions, if every key is in exactly one of them.
pub(super) fn positions(reports: &[CollectResponse]) -> Result<v1::Positions, NoCut> {
    let (mut all, mut next) = (v1::Positions::default(), Bytes::new());
    for shard in shards(reports) {
        if shard.start != next {
            return Err(if shard.start < next { NoCut::Changed } else { NoCut::Missing(next) });
        }
        all.bounds.push(std::mem::replace(&mut next, shard.end.clone()));
        all.positions.push(shard.position);
    }
    if next != FIRST_OWN_KEY {
        return Err(NoCut::Missing(next));
    }
    all.bounds.push(next);
    Ok(all)
}

pub(super) fn check_size(pending: &[v1::RecordChange]) -> Result<(), NoCut> {
    let sizes = pending.iter().map(Message::encoded_len);
    let bytes: usize = sizes.map(|size| 1 + prost::length_delimiter_len(size) + size).sum();
    if bytes > MAX_PENDING_BYTES { Err(NoCut::TooLarge(bytes)) } else { Ok(()) }
}

/// The cut between two rounds. The second must have started after the first had ended.
pub(super) fn cut(first: &[CollectResponse], second: Vec<CollectResponse>, time_ms: u64) -> Result<v1::Cut, NoCut> {
    let positions = Some(positions(first)?);
    if shards(first) != shards(&second) {
        return Err(NoCut::Changed);
    }
    let pending: Vec<_> = second.into_iter().flat_map(|report| report.pending).collect();
    check_size(&pending)?;
    Ok(v1::Cut { positions, pending, time_ms, ..v1::Cut::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty `end` is that of the key space.
    fn report(start: &'static str, end: &'static str, position: u64) -> CollectResponse {
        let end = Bytes::from_static(if end.is_empty() { FIRST_OWN_KEY } else { end.as_bytes() });
        let shard = CollectedShard { start: start.into(), end, position, ..CollectedShard::default() };
        CollectResponse { shards: vec![shard], pending: Vec::new() }
    }

    #[test]
    fn every_key_is_in_exactly_one_shard() {
        let bounds = vec![Bytes::new(), "m".into(), Bytes::from_static(FIRST_OWN_KEY)];
        let expected = v1::Positions { bounds, positions: vec![7, 9] };
        assert_eq!(positions(&[report("m", "", 9), report("", "m", 7)]), Ok(expected));
        assert_eq!(positions(&[report("", "m", 7)]), Err(NoCut::Missing("m".into())));
        assert_eq!(positions(&[report("", "g", 7), report("m", "", 9)]), Err(NoCut::Missing("g".into())));
        assert_eq!(positions(&[report("", "", 7), report("m", "", 9)]), Err(NoCut::Changed));
    }

    #[test]
    fn every_shard_is_confirmed_unchanged() {
        let first = [report("", "m", 7), report("m", "", 9)];
        assert!(cut(&first, first.to_vec(), 1).is_ok());
        assert_eq!(cut(&first, vec![report("", "m", 7), report("m", "", 10)], 1), Err(NoCut::Changed));
        assert_eq!(cut(&first, vec![report("", "m", 7)], 1), Err(NoCut::Changed));
    }

    #[test]
    fn pending_changes_fit_into_a_message() {
        let kind = Some(v1::record_change::Kind::Delete(vec![0; 4096].into()));
        let with = |count: usize| {
            let pending = vec![v1::RecordChange { position: 0, kind: kind.clone() }; count];
            cut(&[report("", "", 7)], vec![CollectResponse { pending, ..report("", "", 7) }], 1)
        };
        assert_eq!(with(3).unwrap().pending.len(), 3);
        assert!(matches!(with(MAX_BACKUP_MESSAGE_BYTES / 4096), Err(NoCut::TooLarge(_))));
    }
}
