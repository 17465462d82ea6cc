//! Whether what a node says calls for a look at its cluster at once. Pure.
//!
//! Every node says something every few seconds, and under load more often: most of that is figures, which the next regular look sees too.

use thermocline_proto::v1;

use crate::restart::is_near;

/// Whether a node says more than that figures have moved.
pub fn is_news(before: &v1::NodeStatus, now: &v1::NodeStatus) -> bool {
    without_figures(before) != without_figures(now)
}

/// A status with the figures of one that says nothing. What a later version tells calls for a look until it stands here.
fn without_figures(status: &v1::NodeStatus) -> v1::NodeStatus {
    let v1::NodeStatus { uptime_ms, operations, row_cache, block_cache, mover, load, prefetch, round_trips, .. } =
        v1::NodeStatus::default();
    let status = status.clone();
    v1::NodeStatus {
        uptime_ms,
        operations,
        row_cache,
        block_cache,
        mover,
        load,
        prefetch,
        round_trips,
        disk_latency_micros: 0,
        accepts_sorted_imports: false,
        tiers: status.tiers.into_iter().map(tier).collect(),
        shards: status.shards.into_iter().map(shard).collect(),
        ..status
    }
}

fn tier(tier: v1::TierStatus) -> v1::TierStatus {
    v1::TierStatus {
        // One that holds nothing can be taken away.
        keys: tier.keys.min(1),
        used_bytes: 0,
        logical_bytes: 0,
        reads: 0,
        read_share: 0.0,
        read_p50_nanos: 0,
        read_p99_nanos: 0,
        compression_ratio: 0.0,
        forecast: None,
        ..tier
    }
}

fn shard(shard: v1::ShardStatus) -> v1::ShardStatus {
    let v1::ShardStatus {
        applied,
        last,
        bytes,
        reads_per_second,
        writes_per_second,
        records,
        split_keys,
        hot_keys,
        clients,
        cold_keys,
        ..
    } = v1::ShardStatus::default();
    let member = |member: v1::MemberStatus| {
        let lag = member.lag.map(|lag| u64::from(!is_near(lag)));
        v1::MemberStatus { lag, ..member }
    };
    v1::ShardStatus {
        applied,
        last,
        bytes,
        reads_per_second,
        writes_per_second,
        records,
        split_keys,
        hot_keys,
        clients,
        cold_keys,
        members: shard.members.into_iter().map(member).collect(),
        job: shard.job.map(|job| v1::ShardJob { copied_bytes: 0, copy_bytes: 0, ..job }),
        spilled_reads_per_second: 0.0,
        ..shard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_that_move_are_no_news_and_a_copy_that_has_caught_up_is() {
        let status = |used_bytes, lag, applied| v1::NodeStatus {
            uptime_ms: applied,
            tiers: vec![v1::TierStatus { used_bytes, keys: used_bytes, ..v1::TierStatus::default() }],
            shards: vec![v1::ShardStatus {
                applied,
                members: vec![v1::MemberStatus { lag: Some(lag), ..v1::MemberStatus::default() }],
                ..v1::ShardStatus::default()
            }],
            ..v1::NodeStatus::default()
        };
        let before = status(10, 5000, 1);
        assert!(!is_news(&before, &status(11, 4000, 2)));
        assert!(is_news(&before, &status(10, 5, 1)));
        assert!(is_news(&before, &status(0, 5000, 1)), "a tier was emptied");
    }
}
