//! Adds up the counts that nodes report for their replicas. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::replica::v1::ShardCount;
use thermocline_redis::KeyCount;

/// The best report for each first key of a shard: the leader's, or else a follower's.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<Bytes, ShardCount>);

impl Reports {
    pub(super) fn add(&mut self, shards: Vec<ShardCount>) {
        for shard in shards {
            if shard.leads || !self.0.contains_key(&shard.start) {
                self.0.insert(shard.start.clone(), shard);
            }
        }
    }

    /// Whether leaders have reported all keys.
    pub(super) fn is_complete(&self) -> bool {
        let end = self
            .disjoint()
            .try_fold(&[][..], |end, shard| (shard.leads && shard.start == end).then_some(&shard.end[..]));
        end.is_some_and(|end| end >= FIRST_OWN_KEY)
    }

    pub(super) fn by_database(&self) -> BTreeMap<u8, KeyCount> {
        let mut databases = BTreeMap::<u8, KeyCount>::new();
        for section in self.disjoint().flat_map(|shard| &shard.sections) {
            let Ok(database) = u8::try_from(section.database) else { continue };
            let (total, expiring) = (databases.entry(database).or_default(), section.expiring.round());
            total.records += section.records.round() as u64;
            total.bytes += section.bytes as u64;
            total.keys += section.keys.round() as u64;
            if expiring > 0.0 {
                total.expiring += expiring as u64;
                total.total_expiry_ms += (section.total_expiry_ms / section.expiring * expiring) as u128;
            }
        }
        databases
    }

    /// Reports from before and after a split or a merge overlap.
    fn disjoint(&self) -> impl Iterator<Item = &ShardCount> {
        std::iter::successors(self.0.values().next(), |previous| {
            let mut later = self.0.range(previous.end.clone()..).map(|(_, shard)| shard);
            later.next().filter(|shard| shard.start > previous.start)
        })
    }
}

#[cfg(test)]
mod tests {
    use thermocline_proto::replica::v1::RecordCount;

    use super::*;

    fn shard(start: &'static [u8], end: &'static [u8], leads: bool, keys: f64) -> ShardCount {
        let sections = vec![RecordCount { keys, ..RecordCount::default() }];
        ShardCount { start: start.into(), end: end.into(), leads, sections }
    }

    #[test]
    fn each_key_counts_once_and_a_leader_overrules_a_follower() {
        let mut reports = Reports::default();
        let mut add = |shards| {
            reports.add(shards);
            (reports.by_database()[&0].keys, reports.is_complete())
        };
        assert_eq!(add(vec![shard(b"m", FIRST_OWN_KEY, true, 60.0)]), (60, false));
        assert_eq!(add(vec![shard(b"", FIRST_OWN_KEY, false, 90.0)]), (90, false));
        assert_eq!(add(vec![shard(b"", b"m", true, 40.0), shard(b"m", FIRST_OWN_KEY, false, 55.0)]), (100, true));
    }
}
