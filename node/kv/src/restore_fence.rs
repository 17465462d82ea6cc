//! Keeps requests away from the keys of unfinished restores.
//!
//! Each node that a request passes checks it. A restore raises the fence on every leader, and [drains](RestoreFence::drain) the requests
//! that were admitted before. Its own calls [`bypass`] the fence.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_engine::KeyRange;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::v1::RestoredKeys;
use thermocline_shard::operation::{Kind, keys_of, locked_by};
use thermocline_structures::{head_of, keys};

pub use crate::context::bypass;
use crate::{Api, Call};

const DRAIN_POLL: Duration = Duration::from_millis(5);

/// The ranges of stored keys that hold a restore's keys. Those of a prefix include all hashed keys, whose names they do not show.
pub fn stored_ranges(restored: &RestoredKeys) -> Vec<KeyRange> {
    let bounds: Vec<(Bytes, Bytes)> = if !restored.prefix.is_empty() {
        keys::ranges_in_all_databases(restored.prefix.as_bytes()).collect()
    } else if restored.ranges.is_empty() {
        vec![(Bytes::new(), Bytes::from_static(FIRST_OWN_KEY))]
    } else {
        restored.ranges.iter().map(|range| (range.start.clone(), range.end.clone())).collect()
    };
    bounds.into_iter().filter_map(|(start, end)| KeyRange::new(start, end)).collect()
}

/// The state of the fence that has admitted a request.
pub(crate) type Pass = Guard<Arc<FencedKeys>>;

/// The fence of one node.
#[derive(Debug, Default)]
pub struct RestoreFence {
    current: ArcSwap<FencedKeys>,
    /// Earlier states, which live as long as a request that they have admitted.
    retired: Mutex<Vec<Weak<FencedKeys>>>,
}

impl RestoreFence {
    /// Fences exactly these keys.
    pub fn set<'a>(&self, restores: impl Iterator<Item = &'a RestoredKeys>) {
        let ranges = restores.flat_map(|restored| {
            let of_prefix = !restored.prefix.is_empty();
            stored_ranges(restored).into_iter().map(move |range| FencedRange { range, of_prefix })
        });
        let (fenced, mut retired) = (Arc::new(FencedKeys(ranges.collect())), self.retired.lock());
        retired.retain(|earlier| earlier.strong_count() > 0);
        // The swap turns every outstanding pass into a strong reference.
        retired.push(Arc::downgrade(&self.current.swap(fenced)));
    }

    /// Waits for the requests that were admitted before the last [`set`](Self::set).
    pub async fn drain(&self) {
        let retired = self.retired.lock().clone();
        while retired.iter().any(|earlier| earlier.strong_count() > 0) {
            tokio::time::sleep(DRAIN_POLL).await;
        }
    }

    /// Whether `Kv.Scan` would refuse this range.
    pub fn blocks_scan(&self, range: &KeyRange) -> bool {
        self.current().blocks_scan(Api::Kv, range)
    }

    /// A request holds the result until it ends.
    pub(crate) fn current(&self) -> Pass {
        self.current.load()
    }
}

#[derive(Debug)]
struct FencedRange {
    range: KeyRange,
    of_prefix: bool,
}

/// One state of the fence. Pure.
#[derive(Debug, Default)]
pub(crate) struct FencedKeys(Vec<FencedRange>);

impl FencedKeys {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains_any<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
        let mut heads = keys.into_iter().map(|key| head_of(key).unwrap_or(key));
        heads.any(|key| self.0.iter().any(|fenced| fenced.range.contains(key)))
    }

    pub(crate) fn overlaps(&self, range: &KeyRange) -> bool {
        self.0.iter().any(|fenced| fenced.range.overlaps(range))
    }

    /// A prefix must not block the scans of others: each Redis listing reads the hashed keys, and `Kv.Scan` skips the mapped ones.
    pub(crate) fn blocks_scan(&self, api: Api, scanned: &KeyRange) -> bool {
        let is_passed = |start: &[u8]| keys::is_hashed(start) || (api == Api::Kv && start.starts_with(keys::PREFIX));
        self.0.iter().any(|FencedRange { range, of_prefix }| {
            range.overlaps(scanned) && !(*of_prefix && is_passed(range.start()))
        })
    }

    /// `extent` is the smallest range that has the call's keys.
    pub(crate) fn blocks(&self, api: Api, extent: &KeyRange, call: &Call) -> bool {
        match call {
            Call::Get(get) => self.contains_any([&get.key]),
            Call::GetMany(many) => self.contains_any(&many.keys),
            Call::Query(program) => self.contains_any(&program.keys),
            Call::Scan(_) => self.blocks_scan(api, extent),
            Call::Operation(operation) => match &operation.kind {
                Some(Kind::Update(update)) => self.contains_any(keys_of(update)),
                Some(Kind::Prepare(prepare)) => self.contains_any(locked_by(prepare)),
                Some(Kind::Program(program)) => self.contains_any(&program.keys),
                Some(Kind::SetExpiry(set)) => self.contains_any([&set.key]),
                Some(Kind::DeleteRange(_)) => self.overlaps(extent),
                // Prepared transactions must end, and housekeeping changes no visible value.
                _ => false,
            },
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_drain_waits_only_for_the_requests_from_before_the_fence() {
        let fence = RestoreFence::default();
        let early = fence.current();
        fence.set([RestoredKeys::default()].iter());
        let _late = fence.current();
        assert!(fence.drain().now_or_never().is_none());
        drop(early);
        assert!(fence.drain().now_or_never().is_some());
    }
}
