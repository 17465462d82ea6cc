//! The bandwidth to other nodes, measured from the snapshots that this node sends.
//!
//! It is the throughput of one transfer from end to end: the export, the network and the receiver's disk. A transfer that reaches
//! its job's rate limit shows only that the link is at least that fast.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_shard::NodeId;

/// A smaller transfer measures round trips and syncs rather than bandwidth.
const MIN_BYTES: u64 = 4 << 20;
/// A transfer counts as rate-limited if its limit accounts for this share of its time.
const LIMITED_SHARE: f64 = 0.8;
/// Only the most recently measured peers are remembered.
const MAX_PEERS: usize = 64;

/// The bytes and time of a transfer, or of a part of it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sample {
    bytes: u64,
    elapsed: Duration,
    /// The time that the bytes take at the job's rate limit.
    at_limit: Duration,
    paused: bool,
}

impl Sample {
    /// Counts bytes that were sent under a limit in bytes per second; 0 is no limit.
    pub(crate) fn sent(&mut self, bytes: usize, limit: u64) {
        self.bytes += bytes as u64;
        if limit > 0 {
            self.at_limit += Duration::from_secs_f64(bytes as f64 / limit as f64);
        }
    }

    /// Marks a stream whose job was paused. Its time says nothing about the link.
    pub(crate) const fn pause(&mut self) {
        self.paused = true;
    }

    /// Adds a stream that the receiver acknowledged `elapsed` after it was opened.
    pub(crate) fn add(&mut self, stream: Self, elapsed: Duration) {
        if !stream.paused {
            self.bytes += stream.bytes;
            self.at_limit += stream.at_limit;
            self.elapsed += elapsed;
        }
    }

    fn bandwidth(self) -> Option<Bandwidth> {
        (self.bytes >= MIN_BYTES && !self.elapsed.is_zero()).then(|| Bandwidth {
            bytes_per_second: (self.bytes as f64 / self.elapsed.as_secs_f64()) as u64,
            is_lower_bound: self.at_limit >= self.elapsed.mul_f64(LIMITED_SHARE),
        })
    }
}

/// The estimate for one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bandwidth {
    pub bytes_per_second: u64,
    /// The transfers were rate-limited, so the link may be faster.
    pub is_lower_bound: bool,
}

impl Bandwidth {
    /// Measurements are averaged, and replace a lower bound. A lower bound can only raise the estimate.
    const fn updated(self, new: Self) -> Self {
        match (self.is_lower_bound, new.is_lower_bound) {
            (false, false) => Self { bytes_per_second: self.bytes_per_second.midpoint(new.bytes_per_second), ..new },
            (_, true) if new.bytes_per_second <= self.bytes_per_second => self,
            _ => new,
        }
    }
}

/// The estimates by receiving node, least recently measured first.
#[derive(Debug, Default)]
pub struct Bandwidths(Mutex<VecDeque<(NodeId, Bandwidth)>>);

impl Bandwidths {
    /// Takes in a finished transfer.
    pub(crate) fn record(&self, to: NodeId, transfer: Sample) {
        let Some(new) = transfer.bandwidth() else { return };
        let mut peers = self.0.lock();
        let old = peers.iter().position(|(node, _)| *node == to).and_then(|index| peers.remove(index));
        if peers.len() >= MAX_PEERS {
            peers.pop_front();
        }
        peers.push_back((to, old.map_or(new, |(_, old)| old.updated(new))));
    }

    pub fn all(&self) -> Vec<(NodeId, Bandwidth)> {
        self.0.lock().iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn stream(mebibytes: usize, limit: u64) -> Sample {
        let mut stream = Sample::default();
        stream.sent(mebibytes << 20, limit * MIB);
        stream
    }

    /// A transfer of one second, under a limit in MiB/s.
    fn transfer(mebibytes: usize, limit: u64) -> Sample {
        let mut transfer = Sample::default();
        transfer.add(stream(mebibytes, limit), Duration::from_secs(1));
        transfer
    }

    /// The estimate in MiB/s, and whether it is a lower bound.
    fn after(transfers: &[Sample]) -> Option<(u64, bool)> {
        let bandwidths = Bandwidths::default();
        transfers.iter().for_each(|transfer| bandwidths.record(NodeId(1), *transfer));
        bandwidths.all().first().map(|(_, link)| (link.bytes_per_second / MIB, link.is_lower_bound))
    }

    #[test]
    fn a_transfer_under_its_limit_measures_the_link_and_one_at_its_limit_gives_a_lower_bound() {
        assert_eq!(after(&[transfer(8, 32)]), Some((8, false)));
        assert_eq!(after(&[transfer(80, 0)]), Some((80, false)));
        assert_eq!(after(&[transfer(30, 32)]), Some((30, true)));
        assert_eq!(after(&[transfer(3, 32)]), None, "too small");
    }

    #[test]
    fn the_estimate_follows_the_link_and_not_the_limit() {
        assert_eq!(after(&[transfer(8, 32), transfer(16, 32)]), Some((12, false)));
        assert_eq!(after(&[transfer(20, 32), transfer(4, 4)]), Some((20, false)), "a throttled move");
        assert_eq!(after(&[transfer(8, 32), transfer(32, 32)]), Some((32, true)), "the link has recovered");
        assert_eq!(after(&[transfer(32, 32), transfer(8, 32)]), Some((8, false)), "the link has degraded");
    }

    #[test]
    fn a_paused_stream_is_left_out() {
        let (mut whole, mut paused) = (transfer(8, 32), stream(8, 32));
        paused.pause();
        whole.add(paused, Duration::from_secs(500));
        assert_eq!(after(&[whole]), Some((8, false)));
    }

    #[test]
    fn only_the_most_recent_peers_are_remembered() {
        let bandwidths = Bandwidths::default();
        (1..=100).for_each(|node| bandwidths.record(NodeId(node), transfer(8, 32)));
        let peers: Vec<u64> = bandwidths.all().iter().map(|(node, _)| node.0).collect();
        assert_eq!(peers, (37..=100).collect::<Vec<u64>>());
    }
}
