//! Tells real disk imbalance from compaction debt. Overwritten records take space until they are compacted, on each node at another
//! time. Under a steady load, disks that were level therefore drift apart and converge again, and a shard move would be wasted.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_planner::{DISK_FLOOR, FleetState, Moment, NodeId, Policies, Policy, PoolName, deviation};

use super::troughs::Troughs;

/// Disks that were level for this long were not level by chance.
const PROVEN: Duration = Duration::from_secs(30);
/// The longest compaction cycle that is recognized: the window of the troughs, and the time that an imbalance must last.
const CYCLE: Duration = Duration::from_mins(15);
/// Usage above this multiple of a node's trough is taken for new data.
const MAX_SPACE_AMPLIFICATION: u64 = 3;

/// The recent disk usage of each pool.
#[derive(Debug, Default)]
pub struct LevelDisks(BTreeMap<PoolName, Level>);

#[derive(Debug, Clone, Copy)]
struct Disk {
    node: NodeId,
    used: u64,
    capacity: u64,
    /// The node is reachable and not being drained.
    stays: bool,
}

#[derive(Debug, Default)]
struct Level {
    nodes: Vec<NodeId>,
    /// When the disks of these nodes were first and last seen level.
    seen: Option<(Moment, Moment)>,
    troughs: Troughs,
    /// The last imbalance in percent, without what compaction explains.
    settled_percent: f64,
}

impl LevelDisks {
    /// Records the current disk usage, and returns the pools whose imbalance compaction may remove.
    pub fn wavering(&mut self, fleet: &FleetState, policies: &Policies, now: Moment) -> Vec<PoolName> {
        self.0.retain(|pool, _| fleet.pools().contains(pool));
        let wavers = |pool: &&PoolName| {
            let level = self.0.entry((*pool).clone()).or_default();
            let disks: Vec<Disk> = fleet
                .nodes()
                .iter()
                .filter(|node| node.pool == **pool)
                .map(|node| Disk {
                    node: node.id,
                    used: node.tiers.iter().map(|tier| tier.used).sum(),
                    capacity: node.capacity(),
                    stays: node.stays(),
                })
                .collect();
            level.wavers(&disks, policies.of(pool), now)
        };
        fleet.pools().iter().filter(wavers).cloned().collect()
    }

    /// A pool's disk imbalance in percent as of the last [`wavering`](Self::wavering), without what compaction explains.
    pub(super) fn settled_percent(&self, pool: &PoolName) -> Option<f64> {
        self.0.get(pool).map(|level| level.settled_percent)
    }
}

impl Level {
    fn wavers(&mut self, disks: &[Disk], policy: &Policy, now: Moment) -> bool {
        let nodes: Vec<NodeId> = disks.iter().map(|disk| disk.node).collect();
        if nodes != self.nodes {
            *self = Self { nodes, ..Self::default() };
        }
        let allowed = policy.triggers.imbalance_percent;
        let used: Vec<u64> = disks.iter().map(|disk| disk.used).collect();
        let troughs = self.troughs.observe(&used, CYCLE, now);
        let percent = imbalance(disks, &used);
        self.settled_percent = percent;
        if percent <= allowed {
            self.seen = Some((self.seen.map_or(now, |(first, _)| first), now));
            return false;
        }
        let has_new_data =
            used.iter().zip(&troughs).any(|(used, trough)| *used > trough.saturating_mul(MAX_SPACE_AMPLIFICATION));
        let may_pass = !has_new_data || percent <= allowed * policy.hysteresis;
        let was_level = |(first, last): &(Moment, Moment)| last.since(*first) >= PROVEN && now.since(*last) < CYCLE;
        let Some((first, _)) = self.seen.filter(was_level).filter(|_| may_pass) else {
            // Shards move now, which outdates the troughs.
            (self.seen, self.troughs) = (None, Troughs::default());
            return false;
        };
        if !has_new_data {
            self.settled_percent = percent.min(imbalance(disks, &troughs));
        }
        if self.settled_percent <= allowed {
            self.seen = Some((first, now));
        }
        true
    }
}

/// The imbalance in percent if the disks held `used`.
fn imbalance(disks: &[Disk], used: &[u64]) -> f64 {
    let staying = disks.iter().zip(used).filter(|(disk, _)| disk.stays);
    deviation(staying.map(|(disk, used)| (disk.node, *used as f64, disk.capacity as f64)), DISK_FLOOR).percent
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second before `until` in which the planner would level disks of 1000 bytes, whose usage `used` gives by the second.
    fn first_move(until: u64, used: impl Fn(u64) -> Vec<u64>) -> Option<u64> {
        let (mut level, policy) = (Level::default(), Policy::default());
        (0..until).find(|second| {
            let used = used(*second);
            let disk =
                |(used, node): (&u64, u64)| Disk { node: NodeId(node), used: *used, capacity: 1000, stays: true };
            let disks: Vec<Disk> = used.iter().zip(0..).map(disk).collect();
            let wavers = level.wavers(&disks, &policy, Moment(second * 1000));
            !wavers && imbalance(&disks, &used) > policy.triggers.imbalance_percent
        })
    }

    /// Disks that hold 100 bytes each for a minute, and then `after`.
    fn level_then(after: &[u64]) -> impl Fn(u64) -> Vec<u64> {
        move |second| if second <= 60 { vec![100; 3] } else { after.to_vec() }
    }

    #[test]
    fn overwrites_that_double_each_disk_between_compactions_never_cause_a_move() {
        for period in [120, 240, 480, 800] {
            // The first compactions come at different times, so the disks stay out of phase.
            let sawtooth = |second: u64, first_compaction: u64| {
                100 + second.checked_sub(first_compaction).map_or(second, |since| since % period) * 120 / period
            };
            let used = |second| [period / 3, 2 * period / 3, period].map(|first| sawtooth(second, first)).to_vec();
            assert_eq!(first_move(4 * 3600, used), None, "a compaction every {period} s");
        }
    }

    #[test]
    fn growth_that_no_compaction_takes_back_is_levelled_within_two_cycles() {
        let second = first_move(3600, level_then(&[200, 100, 100]));
        assert!(second.is_some_and(|second| (900..=60 + 1800).contains(&second)), "{second:?}");
    }

    #[test]
    fn a_disk_that_shrank_is_levelled_after_one_cycle() {
        assert_eq!(first_move(3600, level_then(&[30, 100, 100])), Some(60 + 900));
    }

    #[test]
    fn nothing_waits_after_an_import_a_new_node_or_disks_that_were_level_only_briefly() {
        assert_eq!(first_move(3600, level_then(&[301, 100, 100])), Some(61));
        assert_eq!(first_move(3600, level_then(&[100, 100, 100, 0])), Some(61));
        assert_eq!(first_move(3600, |second| vec![if second <= 5 { 100 } else { 150 }, 100, 100]), Some(6));
    }
}
