//! What a dry run finds out about the records to be restored, and whether a cluster can take them. Pure.

use bytes::Bytes;
use thermocline_proto::v1::{ClusterPlacement, RecordType, TieredRecord};
use thermocline_structures::field_expiry::Deadlines;

use super::placement::data_nodes;
use super::size;
use crate::error::{Error, Result};

const BLOCK_BYTES: usize = 64 << 10;
/// One block in so many is compressed.
const SAMPLE_EVERY: usize = 8;
/// A record's header, and its share of the index and the filter, after compression.
const RECORD_OVERHEAD_BYTES: u64 = 4;
/// Shards do not fill the nodes evenly, and compactions need room.
const MARGIN_PERCENT: u64 = 10;
/// A group grows to this part of the bytes so far, so the number of groups grows logarithmically.
const GROUP_DIVISOR: u64 = 2048;

#[derive(Default)]
pub(super) struct Survey {
    pub records: u64,
    pub bytes: u64,
    /// The first key and the size of each group of loads.
    pub sizes: Vec<(Bytes, u64)>,
    /// The estimated size of one copy on disk.
    stored_bytes: u64,
    /// The earliest expiry that is still to come.
    next_expiry_ms: Option<u64>,
}

pub(super) fn is_expired(record: &TieredRecord, now_ms: u64) -> bool {
    (1..=now_ms).contains(&record.expires_at_ms)
}

impl Survey {
    pub(super) fn add(&mut self, mut load: Vec<TieredRecord>, now_ms: u64) {
        let bytes = size(&load);
        self.bytes += bytes;
        match self.sizes.last_mut() {
            Some((_, group)) if *group + bytes < self.bytes / GROUP_DIVISOR => *group += bytes,
            _ => self.sizes.extend(load.first().map(|first| (Bytes::copy_from_slice(&first.key), bytes))),
        }
        self.records += load.len() as u64;
        load.retain(|record| !is_expired(record, now_ms));
        let expiries = load.iter().map(|record| record.expires_at_ms).filter(|expiry| *expiry != 0);
        let heads = load.iter().filter(|record| record.r#type() == RecordType::Collection);
        let fields = heads.filter_map(|head| Deadlines::of_head(&head.value)).filter(|all| all.latest_ms > now_ms);
        // A head does not say which deadline follows one that has passed.
        let expiries = expiries.chain(fields.map(|all| all.earliest_ms.max(now_ms + 1)));
        self.next_expiry_ms = expiries.chain(self.next_expiry_ms).min();
        let parts: Vec<&[u8]> = load.iter().flat_map(|record| [&record.key[..], &record.value[..]]).collect();
        self.stored_bytes += compressed_size(&parts.concat()) + load.len() as u64 * RECORD_OVERHEAD_BYTES;
    }

    /// Each copy of a record needs another node.
    pub(super) fn check_space(&self, cleared: &ClusterPlacement) -> Result<()> {
        let replicas = cleared.shards.iter().map(|shard| data_nodes(shard).len()).min().unwrap_or(1);
        let copies = replicas.min(cleared.nodes.len()).max(1) as u64;
        let copy_bytes = self.stored_bytes + self.stored_bytes * MARGIN_PERCENT / 100;
        let room: u64 = cleared.nodes.iter().map(|node| node.free_bytes.min(copy_bytes)).sum();
        if room >= copies * copy_bytes {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "the backup does not fit: its replicas need about {} MiB, and the nodes would have space for {} MiB; nothing was deleted; \
             add nodes, enlarge the tiers, or pass --skip-space-check if the data compresses better than estimated",
            (copies * copy_bytes).div_ceil(1 << 20),
            room >> 20
        )))
    }

    /// A leader refuses a load whose records have expired only by its shard's wrong clock.
    pub(super) fn check_clocks(&self, cleared: &ClusterPlacement) -> Result<()> {
        if self.next_expiry_ms.is_none_or(|expiry| expiry > cleared.future_clock_ms) {
            return Ok(());
        }
        let problem = "a shard's clock is ahead of the time, so restored records would expire";
        Err(Error::Refused(format!("{problem}; nothing was deleted; run `thermoctl clocks reset` first")))
    }
}

/// Estimates Zstd, which the slower tiers use, as LZ4 followed by an entropy coder.
fn compressed_size(data: &[u8]) -> u64 {
    let (mut sampled, mut bits) = (0, 0.0);
    for block in data.chunks(BLOCK_BYTES).step_by(SAMPLE_EVERY) {
        sampled += block.len();
        bits += entropy_bits(&lz4_flex::block::compress(block)).min(entropy_bits(block));
    }
    (bits / 8.0 * data.len() as f64 / sampled.max(1) as f64) as u64
}

fn entropy_bits(data: &[u8]) -> f64 {
    let mut counts = [0_u32; 256];
    data.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
    let present = counts.into_iter().filter(|count| *count > 0).map(f64::from);
    present.map(|count| count * (data.len() as f64 / count).log2()).sum()
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1::{MemberStatus, NodeSpace, ShardPlacement};

    use super::*;
    use crate::format::{sha256, unhex};

    fn survey(value: Bytes, expires_at_ms: u64) -> Survey {
        let mut survey = Survey::default();
        survey.add(vec![TieredRecord { value, expires_at_ms, ..TieredRecord::default() }], 100);
        survey
    }

    #[test]
    fn two_compressed_copies_must_fit_on_different_nodes() {
        let hex: String = (0..3125_u32).map(|number| sha256(&number.to_be_bytes())).collect();
        let members = vec![MemberStatus { votes: true, ..MemberStatus::default() }; 2];
        let shards = vec![ShardPlacement { members, ..ShardPlacement::default() }];
        // Each compresses to 100 kB.
        for value in [unhex(&hex), hex.into()] {
            for (free, fits) in [([80, 80, 80], true), ([65, 65, 65], false), ([900, 40, 40], false)] {
                let nodes = free.map(|kb| NodeSpace { free_bytes: kb * 1000, ..NodeSpace::default() }).into();
                let cleared = ClusterPlacement { nodes, shards: shards.clone(), future_clock_ms: 0 };
                assert_eq!(survey(value.clone(), 0).check_space(&cleared).is_ok(), fits, "{free:?}");
            }
        }
    }

    #[test]
    fn the_sizes_of_many_loads_are_grouped() {
        let mut survey = Survey::default();
        for _ in 0..50_000 {
            survey.add(vec![TieredRecord { key: "k".into(), expires_at_ms: 1, ..TieredRecord::default() }], 100);
        }
        assert!(survey.sizes.len() < 15_000);
        assert_eq!(survey.sizes.iter().map(|(_, bytes)| bytes).sum::<u64>(), 50_000);
    }

    #[test]
    fn a_wrong_clock_matters_only_if_it_would_expire_a_live_record() {
        let cleared = ClusterPlacement { future_clock_ms: 200, ..ClusterPlacement::default() };
        let passes = [0, 50, 150, 250].map(|expiry| survey(Bytes::new(), expiry).check_clocks(&cleared).is_ok());
        assert_eq!(passes, [true, true, false, true]);
    }
}
