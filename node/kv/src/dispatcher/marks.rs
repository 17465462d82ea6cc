//! The latest write mark from each peer. Every read of several keys uses them, so they take no lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use thermocline_proto::replica::v1::WriteMark;
use thermocline_shard::NodeId;

/// The map changes only with a peer's incarnation.
#[derive(Default)]
pub(super) struct Marks(ArcSwap<BTreeMap<NodeId, Arc<Mark>>>);

struct Mark {
    incarnation: u64,
    stamp: AtomicU64,
}

impl Marks {
    pub(super) fn get(&self, peer: NodeId) -> Option<WriteMark> {
        let marks = self.0.load();
        let mark = marks.get(&peer)?;
        Some(WriteMark { incarnation: mark.incarnation, stamp: mark.stamp.load(Ordering::Acquire) })
    }

    pub(super) fn set(&self, peer: NodeId, WriteMark { incarnation, stamp }: WriteMark) {
        if let Some(mark) = self.0.load().get(&peer).filter(|mark| mark.incarnation == incarnation) {
            if mark.stamp.load(Ordering::Relaxed) != stamp {
                mark.stamp.store(stamp, Ordering::Release);
            }
            return;
        }
        self.0.rcu(|marks| {
            let mut marks = BTreeMap::clone(marks);
            marks.insert(peer, Arc::new(Mark { incarnation, stamp: AtomicU64::new(stamp) }));
            marks
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_stays_with_its_peer_and_incarnation() {
        let marks = Marks::default();
        for (incarnation, stamp) in [(7, 100), (7, 200), (3, 1), (7, 300)] {
            let mark = WriteMark { incarnation, stamp };
            marks.set(NodeId(1), mark);
            assert_eq!([1, 2].map(|peer| marks.get(NodeId(peer))), [Some(mark), None]);
        }
    }
}
