//! Full, failing and hung disks, and wrong wall clocks. They come beside the faults of processes and the network, each kind in turn.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_chacha::ChaCha8Rng;
use thermocline_shard::NodeId;

use crate::node::Node;
use crate::plan::generator;
use crate::trace::Trace;

/// The text of every error that a simulated device returns while it is faulty.
pub const INJECTED: &str = "an injected device fault";

/// How far a clock is off: within the step that a leader trusts at once, an hour, or a year.
const SKEWS_MS: [i64; 3] = [4000, 3_600_000, 365 * 86_400_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    FullLog,
    FullStore,
    FailedLog,
    FailedStore,
    HungLog,
    WrongClock,
}

const FAULTS: [Fault; 6] =
    [Fault::FullLog, Fault::FullStore, Fault::FailedLog, Fault::FailedStore, Fault::HungLog, Fault::WrongClock];

/// How often each kind was injected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HardwareFaults {
    /// Devices of the log or the data that refused writes for a while.
    pub full_disks: u32,
    /// Devices that failed until their node was restarted.
    pub failed_disks: u32,
    /// Log devices that completed no write for a while.
    pub hung_disks: u32,
    /// Wall clocks that were off.
    pub wrong_clocks: u32,
}

/// Injects the faults that a seed draws.
pub struct Hardware {
    chance: ChaCha8Rng,
    next: u64,
    /// The kinds that are left in this round.
    round: Vec<Fault>,
    /// With the time at which each ends.
    active: Vec<(u64, Fault, NodeId)>,
    counts: HardwareFaults,
}

impl Hardware {
    /// The faults of a run.
    pub fn new(seed: u64) -> Self {
        let chance = generator(seed, "hardware");
        Self { chance, next: 0, round: Vec::new(), active: Vec::new(), counts: HardwareFaults::default() }
    }

    /// How often each kind was injected.
    pub const fn counts(&self) -> HardwareFaults {
        self.counts
    }

    /// A millisecond passes.
    ///
    /// # Errors
    /// When a node does not start.
    pub fn step(&mut self, now: u64, nodes: &mut BTreeMap<NodeId, Node>, trace: &Trace) -> anyhow::Result<()> {
        self.repair_until(now, now, nodes, trace)?;
        if now < self.next {
            return Ok(());
        }
        self.next = now + self.chance.random_range(2500..5000);
        if self.round.is_empty() {
            self.round = FAULTS.to_vec();
            self.round.shuffle(&mut self.chance);
        }
        let has_replicas = |node: &&Node| node.host().is_some_and(|host| !host.all().is_empty());
        let candidates: Vec<NodeId> = nodes.values().filter(has_replicas).map(|node| node.id).collect();
        let node = candidates.choose(&mut self.chance).and_then(|hit| nodes.get_mut(hit));
        let Some((node, fault)) = node.zip(self.round.pop()) else { return Ok(()) };
        trace.note(now, &format!("{} has the fault {fault:?}", node.id), &[]);
        let longest = self.inject(fault, node)?;
        self.active.push((now + self.chance.random_range(longest / 10..longest), fault, node.id));
        Ok(())
    }

    /// Ends all faults.
    ///
    /// # Errors
    /// When a node does not start.
    pub fn end(&mut self, now: u64, nodes: &mut BTreeMap<NodeId, Node>, trace: &Trace) -> anyhow::Result<()> {
        self.repair_until(u64::MAX, now, nodes, trace)
    }

    /// Returns the longest time that the fault lasts.
    fn inject(&mut self, fault: Fault, node: &mut Node) -> anyhow::Result<u64> {
        let (count, longest) = match fault {
            Fault::FullLog => {
                node.disk.set_full(true);
                (&mut self.counts.full_disks, 6000)
            }
            Fault::FullStore => {
                node.store.set_full(true);
                (&mut self.counts.full_disks, 4000)
            }
            // The real process exits within this time.
            Fault::FailedLog => {
                node.disk.fail();
                (&mut self.counts.failed_disks, 500)
            }
            Fault::FailedStore => {
                node.store.set_failed(true);
                (&mut self.counts.failed_disks, 3000)
            }
            Fault::HungLog => {
                node.disk.set_hung(true);
                (&mut self.counts.hung_disks, 5000)
            }
            Fault::WrongClock => {
                let skew = SKEWS_MS.choose(&mut self.chance).copied().unwrap_or_default();
                node.set_skew(if self.chance.random_bool(0.5) { skew } else { -skew });
                // A node that starts with a wrong clock sees no step in it.
                if self.chance.random_bool(0.5) {
                    restart(node, true)?;
                }
                (&mut self.counts.wrong_clocks, 20_000)
            }
        };
        *count += 1;
        Ok(longest)
    }

    fn repair_until(
        &mut self,
        until: u64,
        now: u64,
        nodes: &mut BTreeMap<NodeId, Node>,
        trace: &Trace,
    ) -> anyhow::Result<()> {
        for (_, fault, hit) in self.active.extract_if(.., |(end, ..)| *end <= until) {
            trace.note(now, &format!("{hit} no longer has the fault {fault:?}"), &[]);
            let Some(node) = nodes.get_mut(&hit) else { continue };
            match fault {
                Fault::FullLog => node.disk.set_full(false),
                Fault::FullStore => node.store.set_full(false),
                Fault::FailedLog | Fault::FailedStore => restart(node, self.chance.random_bool(0.5))?,
                Fault::HungLog => node.disk.set_hung(false),
                Fault::WrongClock => node.set_skew(0),
            }
        }
        Ok(())
    }
}

/// A node that another fault has taken down stays down.
fn restart(node: &mut Node, keeps_last_write: bool) -> anyhow::Result<()> {
    if !node.runs() {
        return Ok(());
    }
    node.kill(true, keeps_last_write);
    node.start()
}
