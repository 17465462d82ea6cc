//! Counts the keys of a range on all leaders at once.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;
use thermocline_shard::operation::{self, Outcome, span_of};
use thermocline_shard::transaction::Failure;

use super::Dispatcher;
use crate::range::counts::is_client_key;
use crate::{Call, ErrorKind, Result};

/// The shards that one count reads at a time on each node.
const LANES_PER_LEADER: usize = 4;
/// The page size of a leader that is too old to count.
const LISTED_RECORDS: u64 = 1000;

impl Dispatcher {
    /// The number of live keys in a range, which may span shards.
    pub(crate) async fn count_keys(&self, range: KeyRange) -> Result<u64> {
        let (mut by_leader, mut rest) = (BTreeMap::<_, Vec<KeyRange>>::new(), Some(range));
        // Outdated routes only make the lanes uneven.
        while let Some(range) = rest {
            let end = self.router.shard_end(range.start()).await?;
            rest = (range.start() < &end[..] && range.contains(&end)).then(|| range.from_key(&end));
            let part = if rest.is_some() { range.until_key(&end) } else { range };
            by_leader.entry(self.router.leader_of(part.start())).or_default().push(part);
        }
        let mut lanes = Vec::new();
        for parts in by_leader.into_values() {
            for lane in parts.chunks(parts.len().div_ceil(LANES_PER_LEADER)) {
                lanes.push(self.count_in_turn(lane.to_vec()));
            }
        }
        Ok(try_join_all(lanes).await?.into_iter().sum())
    }

    async fn count_in_turn(&self, mut ranges: Vec<KeyRange>) -> Result<u64> {
        let mut keys = 0;
        while let Some(range) = ranges.pop() {
            if range.end().is_some_and(|end| end <= range.start()) {
                continue;
            }
            let span = Some(span_of(&range));
            let page = wire::ReadPage { span, reverse: false, limit: LISTED_RECORDS, keys_only: true, count: true };
            match self.call(&Call::Scan(page)).await {
                Ok(Outcome::Page(page)) => {
                    keys += keys_of(&page);
                    ranges.extend(page.rest.as_ref().and_then(operation::range_of));
                }
                Err(Failure::SpansShards(boundary)) => {
                    ranges.extend([range.from_key(&boundary), range.until_key(&boundary)]);
                }
                Err(failure) => return Err(failure.into()),
                Ok(_) => return Err(ErrorKind::Internal.error("the shard's replica answered a count without a page")),
            }
        }
        Ok(keys)
    }
}

/// An older leader lists its records instead of counting them.
fn keys_of(page: &wire::Page) -> u64 {
    let heads = page.records.iter().filter(|record| record.r#type() != v1::RecordType::Element);
    page.keys + heads.filter(|record| is_client_key(&record.key)).count() as u64
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn the_listing_of_an_older_leader_is_counted() {
        let records = [
            (Bytes::from("string"), v1::RecordType::Plain),
            (Bytes::from("set"), v1::RecordType::Collection),
            (thermocline_structures::elements_start(b"set"), v1::RecordType::Element),
            (thermocline_structures::keys::system(b"script"), v1::RecordType::Plain),
        ];
        let records = records.map(|(key, kind)| v1::DetailedRecord { key, r#type: kind.into(), ..Default::default() });
        assert_eq!(keys_of(&wire::Page { records: records.into(), ..wire::Page::default() }), 2);
    }
}
