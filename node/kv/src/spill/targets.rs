//! Chooses the peer for a spilled read. Pure: the caller passes the time.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_shard::NodeId;
use tokio::time::Instant;

use crate::backlog::{Average, Backlog, Queue};

/// A peer must be faster by this factor, because a spilled read costs both nodes CPU time.
const MARGIN: f64 = 1.25;
/// Per peer and tier. A spilled read takes no admission permit, so this bounds its memory.
const MAX_IN_FLIGHT: u32 = 64;
/// An unused estimate expires after this many times its last read's latency, which bounds the time that probes waste.
const LIFETIME_FACTOR: u32 = 20;
const MIN_LIFETIME: Duration = Duration::from_millis(500);
const MAX_LIFETIME: Duration = Duration::from_secs(5);

/// The peers that one tier's reads have recently spilled to. Any other peer gets a single read as a probe.
#[derive(Default)]
pub(super) struct Targets(BTreeMap<NodeId, Target>);

#[derive(Default)]
struct Target {
    queue: Queue,
    /// The latency of a read that waits behind no other read of this node.
    base_seconds: Average,
    /// Whether the last read succeeded.
    is_serving: bool,
    expires: Option<Instant>,
}

/// A read in flight, which must be passed to [`Targets::finish`] or [`Targets::cancel`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    pub(super) node: NodeId,
    position: u32,
    started: Instant,
}

impl Target {
    /// `None` unless the peer is faster than the local device. The base latency rules out gains that only a burst suggests, at a
    /// device that serves its reads in parallel.
    fn expected_seconds(&self, local: Backlog) -> Option<f64> {
        let (base, expected) = (self.base_seconds.get(), self.queue.expected_seconds());
        (self.is_serving && base * MARGIN < local.recent_seconds && expected * MARGIN < local.expected_seconds)
            .then_some(expected)
    }
}

impl Targets {
    /// Starts a read at the peer that is expected to answer first. `None` if the local device is the better choice.
    pub(super) fn start(&mut self, nodes: impl Iterator<Item = NodeId>, local: Backlog, now: Instant) -> Option<Slot> {
        self.0.retain(|_, target| !target.queue.is_idle() || target.expires.is_some_and(|expires| now < expires));
        let offers = nodes.filter_map(|node| match self.0.get(&node) {
            Some(target) if target.queue.in_flight() >= MAX_IN_FLIGHT => None,
            Some(target) => Some((target.expected_seconds(local)?, node)),
            None => Some((0.0_f64, node)),
        });
        let (_, node) = offers.min_by(|left, right| left.0.total_cmp(&right.0))?;
        Some(Slot { node, position: self.0.entry(node).or_default().queue.enter(), started: now })
    }

    /// Frees the slot without judging the peer.
    pub(super) fn cancel(&mut self, slot: Slot) {
        if let Some(target) = self.0.get_mut(&slot.node) {
            target.queue.leave();
        }
    }

    pub(super) fn finish(&mut self, slot: Slot, is_served: bool, now: Instant) {
        let Some(target) = self.0.get_mut(&slot.node) else { return };
        let latency = now.saturating_duration_since(slot.started);
        target.queue.leave();
        target.is_serving = is_served;
        target.expires = Some(now + (latency * LIFETIME_FACTOR).clamp(MIN_LIFETIME, MAX_LIFETIME));
        if is_served {
            target.queue.observe(slot.position, latency);
            if slot.position == 1 || latency.as_secs_f64() < target.base_seconds.get() {
                target.base_seconds.add(latency.as_secs_f64());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backlog::DeviceQueue;

    const READS: u32 = 10_000;
    const ROUND_TRIP: Duration = Duration::from_millis(2);

    /// Simulates 32 clients. Each device has a time for which a read occupies it, and a latency that reads overlap, in milliseconds.
    /// The first one is local. Returns the reads per second and the number that spilled.
    fn simulate(devices: &[(u64, u64)]) -> (f64, u32) {
        let (mut local, mut targets, start) = (DeviceQueue::default(), Targets::default(), Instant::now());
        let (mut now, mut free_at, mut spilled) = (start, vec![start; devices.len()], 0);
        let mut running = BTreeMap::new();
        for read in 0..READS {
            let peers = (1..devices.len() as u64).map(NodeId);
            let slot = local.backlog().and_then(|backlog| targets.start(peers, backlog, now));
            let slot = slot.unwrap_or_else(|| Slot { node: NodeId(0), position: local.queue.enter(), started: now });
            let (device, is_remote) = (slot.node.0 as usize, u32::from(slot.node.0 > 0));
            spilled += is_remote;
            free_at[device] = free_at[device].max(now) + Duration::from_millis(devices[device].0);
            let end = free_at[device] + Duration::from_millis(devices[device].1) + ROUND_TRIP * is_remote;
            running.insert((end, read), slot);
            if running.len() == 32 {
                let ((end, _), slot) = running.pop_first().unwrap();
                now = end;
                if slot.node.0 == 0 {
                    local.observe(slot.position, now - slot.started, now - slot.started);
                    local.queue.leave();
                } else {
                    targets.finish(slot, true, now);
                }
            }
        }
        (f64::from(READS) / (now - start).as_secs_f64(), spilled)
    }

    #[test]
    fn a_surge_saturates_the_devices_of_all_replicas() {
        for (millis, replicas) in [(1, 2), (1, 4), (8, 2), (8, 4)] {
            let (rate, _) = simulate(&vec![(millis, 0); replicas]);
            assert!(rate > 950.0 * replicas as f64 / millis as f64, "{rate}/s from {replicas} x {millis} ms");
        }
    }

    #[test]
    fn a_peer_that_is_no_faster_gets_only_probes() {
        let (unsaturated, as_busy, distant) = ([(0, 5), (0, 5)], [(1, 0), (1, 30)], [(1, 0), (1, 200)]);
        for devices in [unsaturated, as_busy, distant] {
            let (_, spilled) = simulate(&devices);
            assert!(spilled < READS / 200, "{spilled} reads spilled with {devices:?}");
        }
    }

    #[test]
    fn a_peer_gets_one_probe_at_a_time_and_a_pause_after_a_failure() {
        let (mut targets, now) = (Targets::default(), Instant::now());
        let (peer, local) = (|| std::iter::once(NodeId(1)), Backlog { recent_seconds: 1.0, expected_seconds: 1.0 });
        let probe = targets.start(peer(), local, now).unwrap();
        assert!(targets.start(peer(), local, now).is_none());
        targets.finish(probe, false, now);
        assert!(targets.start(peer(), local, now).is_none());
        assert!(targets.start(peer(), local, now + MIN_LIFETIME).is_some());
    }

    #[test]
    fn the_reads_in_flight_at_a_peer_are_bounded() {
        let (mut targets, now) = (Targets::default(), Instant::now());
        let (peer, local) = (|| std::iter::once(NodeId(1)), Backlog { recent_seconds: 1.0, expected_seconds: 1.0 });
        let probe = targets.start(peer(), local, now).unwrap();
        targets.finish(probe, true, now);
        let slots: Vec<Slot> = (0..1000).filter_map(|_| targets.start(peer(), local, now)).collect();
        assert_eq!(slots.len(), MAX_IN_FLIGHT as usize);
        targets.finish(slots[0], true, now);
        assert!(targets.start(peer(), local, now).is_some());
    }

    #[test]
    fn a_cancelled_read_does_not_pause_its_peer() {
        let (mut targets, now) = (Targets::default(), Instant::now());
        let (peer, local) = (|| std::iter::once(NodeId(1)), Backlog { recent_seconds: 1.0, expected_seconds: 1.0 });
        let probe = targets.start(peer(), local, now).unwrap();
        targets.cancel(probe);
        assert!(targets.start(peer(), local, now).is_some());
    }
}
