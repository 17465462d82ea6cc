//! Decides when a pool grows: first its slowest tier, then its number of nodes. Pure.
//!
//! Faster tiers are full by design, so they trigger nothing.

mod growth;

use jiff::{SignedDuration, Timestamp};
use thermocline_crds::condition::CapacityReason;
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::Autoscaling;
use thermocline_proto::v1;

pub(crate) use self::growth::{Growth, grown};
use crate::home::Volume;

/// A node needs room from this usage of its slowest tier on.
const TRIGGER: f64 = 0.8;
/// The need must last this long, because a compaction may drop overwritten records ...
const HOLD: SignedDuration = SignedDuration::from_secs(30);
/// ... or this long from [`URGENT`] on, which still gives the nodes time to report the previous step.
const URGENT_HOLD: SignedDuration = SignedDuration::from_secs(10);
/// A usage of all tiers together.
const URGENT: f64 = 0.85;
/// No node is added while one is under this usage, or the mean is under [`CROWDED`]: moving replicas is enough.
const ROOMY: f64 = 0.5;
const CROWDED: f64 = 0.7;
/// A new node under this usage still waits for its replicas.
const EMPTY: f64 = 0.1;
/// After this long, the pool stops waiting for an expansion or a new node.
const EXPANSION_TIMEOUT: SignedDuration = SignedDuration::from_secs(600);
/// Writers can fill this much before the controller has heard of it.
const BURST_BYTES: u64 = 256 << 20;

/// The parsed `spec.autoscaling`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits {
    tier_bytes: Option<u64>,
    replicas: Option<u64>,
}

impl Limits {
    pub(crate) fn of(spec: &Autoscaling) -> Self {
        Self {
            tier_bytes: spec.tier_limit().ok().flatten().map(ByteSize::bytes),
            replicas: spec.max_replicas.and_then(|count| u64::try_from(count).ok()),
        }
    }
}

/// A node that stays in its pool.
pub(crate) struct Member<'a> {
    pub(crate) name: &'a str,
    pub(crate) status: Option<&'a v1::NodeStatus>,
    /// That of the slowest tier.
    pub(crate) volume: Option<Volume>,
}

/// A pool with its growth so far.
pub(crate) struct Pool<'a> {
    pub(crate) limits: Limits,
    /// The slowest tier.
    pub(crate) tier: &'a str,
    pub(crate) tier_bytes: u64,
    pub(crate) members: Vec<Member<'a>>,
}

/// What a pool grows to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    TierBytes(u64),
    Replicas(u64),
}

/// The outcome of one round.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) step: Option<Step>,
    /// The nodes that are to slow their writers instead of refusing them, because room is coming.
    pub(crate) paced: Vec<String>,
    /// Whether the pool can still grow, or its last step has yet to give room. Keys are not evicted meanwhile.
    pub(crate) can_help: bool,
    /// The reason and the message of the condition ScalingLimited.
    pub(crate) reason: CapacityReason,
    pub(crate) message: String,
}

/// The timers of one pool. Losing them only delays a step.
#[derive(Debug, Default)]
pub(crate) struct Scaler {
    needed_since: Option<Timestamp>,
    expanding_since: Option<Timestamp>,
    stepped_at: Option<Timestamp>,
}

impl Scaler {
    pub(crate) fn decide(&mut self, pool: &Pool<'_>, now: Timestamp) -> Decision {
        let expanding = lasted(&mut self.expanding_since, pool.is_expanding(), now);
        let is_stalled = expanding.is_some_and(|time| time >= EXPANSION_TIMEOUT);
        let is_waiting = expanding.is_some() && !is_stalled;
        let is_fixed = pool.members.iter().any(|member| member.volume.is_some_and(|volume| !volume.can_expand));
        let (larger, replicas) = (pool.next_tier_bytes(), pool.members.len() as u64);
        let next = match larger {
            Some(bytes) if !is_fixed && !is_stalled => Some(Step::TierBytes(bytes)),
            _ => pool.limits.replicas.filter(|most| replicas < *most).map(|_| Step::Replicas(replicas + 1)),
        };

        let usages = pool.members.iter().map(|member| pool.usage(member));
        let is_crowded = usages.clone().all(|usage| usage >= ROOMY) && usages.sum::<f64>() >= CROWDED * replicas as f64;
        let helps = !is_waiting && next.is_some_and(|step| is_crowded || matches!(step, Step::TierBytes(_)));
        let filling: Vec<_> = pool.members.iter().filter(|member| pool.needs_room(member)).collect();
        let is_urgent = filling.iter().map(|member| member.totals()).any(|(used, all)| share(used, all) >= URGENT);
        let hold = if is_urgent { URGENT_HOLD } else { HOLD };
        let needed = lasted(&mut self.needed_since, helps && !filling.is_empty(), now);
        let step = next.filter(|_| needed.is_some_and(|time| time >= hold));
        if step.is_some() {
            (self.needed_since, self.stepped_at) = (None, Some(now));
        }
        let is_joining = self.stepped_at.is_some_and(|at| now.duration_since(at) < EXPANSION_TIMEOUT)
            && pool.members.iter().any(|member| pool.usage(member) < EMPTY);
        let can_help = next.is_some() || is_waiting || is_joining;

        let expects_room = next.is_some() || is_waiting || !is_crowded;
        let paced = pool.members.iter().filter(|member| {
            let (used, capacity) = member.totals();
            expects_room && (pool.needs_room(member) || capacity.saturating_sub(used) < BURST_BYTES)
        });
        let (reason, outlook) = match next {
            _ if is_stalled => {
                (CapacityReason::CannotExpand, "a volume stays smaller than that; check its device or its PVC's events")
            }
            Some(_) => (CapacityReason::WithinLimits, "the pool can grow"),
            None if larger.is_some() => {
                (CapacityReason::CannotExpand, "its StorageClass does not allow volume expansion; raise maxReplicas")
            }
            None => (CapacityReason::MaximumReached, "raise maxTierSize or maxReplicas in spec.autoscaling"),
        };
        let message =
            format!("tier {} has {} on each of {replicas} nodes: {outlook}", pool.tier, quantity(pool.tier_bytes));
        Decision { step, paced: paced.map(|member| member.name.to_owned()).collect(), can_help, reason, message }
    }
}

impl Member<'_> {
    fn tier(&self, name: &str) -> Option<&v1::TierStatus> {
        self.status?.tiers.iter().find(|tier| tier.name == name)
    }

    /// The used bytes and the capacity of all tiers.
    fn totals(&self) -> (u64, u64) {
        let tiers = self.status.map_or(&[][..], |status| &status.tiers);
        (tiers.iter().map(|tier| tier.used_bytes).sum(), tiers.iter().map(|tier| tier.capacity_bytes).sum())
    }
}

impl Pool<'_> {
    /// A silent node counts as empty, so no node is added while another one has not started.
    fn usage(&self, member: &Member<'_>) -> f64 {
        member.tier(self.tier).map_or(0.0, |tier| share(tier.used_bytes, tier.capacity_bytes))
    }

    fn needs_room(&self, member: &Member<'_>) -> bool {
        // A large reserve closes the tier before the trigger.
        let is_closed = member.tier(self.tier).is_some_and(|tier| tier.under_reserve)
            || member.status.is_some_and(|status| !status.tiers_full.is_empty());
        self.usage(member) >= if is_closed { ROOMY } else { TRIGGER }
    }

    /// Whether some node's tier is still smaller than its size.
    fn is_expanding(&self) -> bool {
        self.members.iter().any(|member| {
            // On a volume, a node reports less by the file system's overhead.
            let reported = member.tier(self.tier).map(|tier| tier.capacity_bytes);
            member.volume.map(|volume| volume.capacity_bytes).or(reported).is_some_and(|bytes| bytes < self.tier_bytes)
        })
    }

    /// A step should last a day, because providers limit how often a volume is resized.
    fn next_tier_bytes(&self) -> Option<u64> {
        let size = self.tier_bytes;
        let most = self.limits.tier_bytes.filter(|most| size < *most)?;
        let daily =
            self.members.iter().filter_map(|member| member.tier(self.tier)?.forecast.as_ref()?.growth_bytes_per_day);
        let added = daily.map(|bytes| bytes as u64).max().unwrap_or(size / 2).clamp(size / 4, size);
        let unit: u64 = if size >= 4 << 30 { 1 << 30 } else { 1 << 20 };
        Some((size + added).next_multiple_of(unit).min(most))
    }
}

/// How long something has held without a break.
fn lasted(since: &mut Option<Timestamp>, holds: bool, now: Timestamp) -> Option<SignedDuration> {
    // The clock may have been set back.
    *since = holds.then_some(since.unwrap_or(now).min(now));
    since.map(|start| now.duration_since(start))
}

fn share(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

/// Bytes as a manifest has them.
pub(crate) fn quantity(bytes: u64) -> String {
    ByteSize::from_bytes(bytes).map_or_else(|| bytes.to_string(), |size| size.to_string())
}

#[cfg(test)]
mod tests;
