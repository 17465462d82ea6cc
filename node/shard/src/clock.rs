//! Decides which time a node trusts, by comparing its wall clock with its peers'. Pure. Internal to Thermocline's crates.
//!
//! A shard's clock follows its leader and does not go back, so a single wrong reading would expire records for good. A node therefore
//! keeps a *reference*: the last time that a majority of clocks agreed on, carried forward by its monotonic clock. It uses its wall
//! clock only while that agrees with the reference.
//!
//! Each clock is stored as its *origin*, the Unix time that it showed when this node's monotonic clock was 0. Origins are constant
//! until a clock steps or drifts, so readings of different ages can be compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::NodeId;

/// Tells milliseconds since 1970.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Two clocks that differ by at most this much agree.
pub const TOLERANCE_MS: u64 = 2_000;
/// A reading is off by up to half of its round trip, so a slower one proves nothing.
const MAX_ROUND_TRIP_MS: u64 = TOLERANCE_MS;
const READING_LIFETIME_MS: u64 = 10_000;
/// How long a step must last before the reference follows it. Only a forward step expires records.
const FORWARD_PROBATION_MS: u64 = 60_000;
const BACKWARD_PROBATION_MS: u64 = 10_000;
/// How long after its start a node waits for peers with which it shares no shard. They may have left the cluster.
const PEER_WAIT_MS: u64 = 30_000;

/// Simultaneous readings of a node's two clocks.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// Unix time.
    pub wall_ms: u64,
    /// Monotonic time since the node started.
    pub steady_ms: u64,
}

/// What a node reports to its peers, in Unix time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// Its wall clock.
    pub wall_ms: u64,
    /// Its reference, if a majority has confirmed that.
    pub confirmed_ms: Option<u64>,
}

/// The other nodes that a node knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    /// It is the only node.
    None,
    /// None of them has a replica of one of its shards.
    Unrelated,
    /// It shares a shard with at least one.
    Members,
}

/// How a node's wall clock compares.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    /// The node cannot tell which clock is right.
    #[default]
    InDoubt,
    /// It agrees with the reference.
    Trusted,
    /// It disagrees with the time that the peers confirm.
    Outlier,
}

/// The Unix time, as far as a node knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    /// The earliest candidate, by which records expire. 0 if the node has none.
    pub earliest_ms: u64,
    /// The latest candidate, from which a TTL counts.
    pub latest_ms: u64,
    /// A deadline up to this time has passed, even if a wall clock that has not been compared yet turns out to be right.
    pub past_ms: u64,
}

impl Time {
    /// The time, unless there are several candidates or none.
    #[must_use]
    pub fn settled_ms(self) -> Option<u64> {
        (self.earliest_ms == self.latest_ms && self.earliest_ms == self.past_ms).then_some(self.earliest_ms)
    }

    /// One time, for uses that expire nothing.
    #[must_use]
    pub const fn estimate_ms(self) -> u64 {
        if self.earliest_ms == 0 { self.latest_ms } else { self.earliest_ms }
    }

    /// Whether a shard's clock may be in the future.
    #[must_use]
    pub const fn is_before(self, shard_clock_ms: u64) -> bool {
        shard_clock_ms.saturating_sub(self.past_ms) > TOLERANCE_MS
    }
}

/// The result of a comparison. It tells the time until the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verdict {
    /// How the wall clock compared.
    pub standing: Standing,
    /// The origin of the wall clock that was compared.
    compared: i64,
    /// The origins of the earliest and the latest candidate.
    candidates: Option<(i64, i64)>,
    confirmed: Option<i64>,
}

impl Verdict {
    /// Whether the node has any time that it can expire records by.
    #[must_use]
    pub const fn has_time(&self) -> bool {
        self.candidates.is_some()
    }

    /// The time. A step of the wall clock since the comparison does not move it.
    #[must_use]
    pub fn time(&self, now: Now) -> Time {
        let Now { wall_ms, steady_ms } = now;
        let own = origin(wall_ms, steady_ms);
        let (earliest_ms, latest_ms) = match self.candidates {
            None => return Time { earliest_ms: 0, latest_ms: wall_ms, past_ms: wall_ms },
            Some((earliest, latest)) if earliest == latest && agree(own, earliest) => (wall_ms, wall_ms),
            Some((earliest, latest)) => (unix_ms(earliest, steady_ms), unix_ms(latest, steady_ms)),
        };
        let past_ms = if agree(own, self.compared) { earliest_ms } else { earliest_ms.min(wall_ms) };
        Time { earliest_ms, latest_ms, past_ms }
    }

    /// The node's report to a peer.
    #[must_use]
    pub fn report(&self, now: Now) -> Report {
        Report { wall_ms: now.wall_ms, confirmed_ms: self.confirmed.map(|origin| unix_ms(origin, now.steady_ms)) }
    }
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    wall: i64,
    confirmed: Option<i64>,
    at_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct Reference {
    origin: i64,
    is_confirmed: bool,
}

/// A time that differs from the reference, and since when.
#[derive(Debug, Clone, Copy)]
struct Step {
    origin: i64,
    since_ms: u64,
}

/// One node's knowledge of the cluster's clocks.
#[derive(Debug, Default)]
pub struct Comparison {
    readings: BTreeMap<NodeId, Reading>,
    /// Whether a peer of a build that reports no clock has responded in this round.
    has_old_peer: bool,
    /// Whether no peer can be expected to report a clock.
    is_alone: bool,
    reference: Option<Reference>,
    /// The reference before the last step.
    former: Option<i64>,
    step: Option<Step>,
}

impl Comparison {
    /// Records a peer's response, with the monotonic times of the request and the response. An older build sends no report.
    pub fn observe(&mut self, peer: NodeId, report: Option<Report>, sent_ms: u64, received_ms: u64) {
        let round_trip_ms = received_ms.saturating_sub(sent_ms);
        match report {
            None => self.has_old_peer = true,
            Some(_) if round_trip_ms > MAX_ROUND_TRIP_MS => {}
            Some(Report { wall_ms, confirmed_ms }) => {
                let at_ms = sent_ms + round_trip_ms / 2;
                let confirmed = confirmed_ms.map(|confirmed_ms| origin(confirmed_ms, at_ms));
                self.readings.insert(peer, Reading { wall: origin(wall_ms, at_ms), confirmed, at_ms });
            }
        }
    }

    /// Records that every known peer has responded or timed out.
    pub fn end_round(&mut self, peers: Peers, steady_ms: u64) {
        self.is_alone = std::mem::take(&mut self.has_old_peer)
            || peers == Peers::None
            || (peers == Peers::Unrelated && steady_ms >= PEER_WAIT_MS);
    }

    /// Compares the clocks, and moves the reference.
    pub fn judge(&mut self, now: Now) -> Verdict {
        self.readings.retain(|_, reading| now.steady_ms.saturating_sub(reading.at_ms) <= READING_LIFETIME_MS);
        let (own, has_peers) = (origin(now.wall_ms, now.steady_ms), !self.readings.is_empty());
        let walls: Vec<i64> = self.readings.values().map(|reading| reading.wall).chain([own]).collect();
        let vouched: Vec<i64> = self.readings.values().filter_map(|reading| reading.confirmed).collect();
        if has_peers && self.confirmed().is_none() {
            self.reference = median(&vouched).map(|origin| Reference { origin, is_confirmed: true });
        }
        let trusts_itself = self.is_alone && !has_peers && self.confirmed().is_none();
        let lone = trusts_itself.then_some(Reference { origin: own, is_confirmed: false });
        let proposed = majority(&walls).map(|origin| Reference { origin, is_confirmed: true }).or(lone);
        let step = self.step.take();
        let mut candidates = match (proposed, self.reference) {
            (Some(proposed), _) => Vec::from_iter(self.follow(proposed, step, &vouched, now.steady_ms)),
            (None, Some(reference)) => vouched.into_iter().filter(|other| !agree(*other, reference.origin)).collect(),
            (None, None) if has_peers => walls,
            (None, None) => Vec::new(),
        };
        candidates.extend(self.reference.map(|reference| reference.origin));
        let candidates = candidates.iter().copied().min().zip(candidates.iter().copied().max());
        let standing = match candidates.filter(|(earliest, latest)| earliest == latest) {
            Some((only, _)) if agree(own, only) => Standing::Trusted,
            Some(_) if has_peers => Standing::Outlier,
            _ => Standing::InDoubt,
        };
        Verdict { standing, compared: own, candidates, confirmed: self.confirmed() }
    }

    fn confirmed(&self) -> Option<i64> {
        self.reference.filter(|reference| reference.is_confirmed).map(|reference| reference.origin)
    }

    /// Moves the reference to the proposed time, unless that is a step on probation. Returns such a step if it is likely to pass.
    fn follow(&mut self, proposed: Reference, step: Option<Step>, vouched: &[i64], steady_ms: u64) -> Option<i64> {
        let origin = proposed.origin;
        if let Some(current) = self.reference.filter(|current| !agree(current.origin, origin)) {
            let step = step.filter(|step| agree(step.origin, origin)).unwrap_or(Step { origin, since_ms: steady_ms });
            let probation_ms = if vouched.iter().any(|other| agree(*other, origin)) {
                // It has passed on a peer.
                0
            } else if origin < current.origin {
                BACKWARD_PROBATION_MS
            } else if proposed.is_confirmed || self.former.is_some_and(|former| agree(former, origin)) {
                FORWARD_PROBATION_MS
            } else {
                // Nothing confirms it, so the more it would expire, the longer it waits.
                FORWARD_PROBATION_MS.max(origin.abs_diff(current.origin))
            };
            if steady_ms.saturating_sub(step.since_ms) < probation_ms {
                self.step = Some(step);
                return (probation_ms <= FORWARD_PROBATION_MS).then_some(origin);
            }
            self.former = Some(current.origin);
        }
        self.reference = Some(proposed);
        None
    }
}

/// The median, if at least two clocks and more than half of all agree with it.
fn majority(clocks: &[i64]) -> Option<i64> {
    median(clocks).filter(|median| {
        let agreeing = clocks.iter().filter(|clock| agree(**clock, *median)).count();
        agreeing >= 2 && 2 * agreeing > clocks.len()
    })
}

/// The earlier one, if there are two.
fn median(clocks: &[i64]) -> Option<i64> {
    let mut sorted = clocks.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}

const fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

fn origin(unix_ms: u64, steady_ms: u64) -> i64 {
    i64::try_from(unix_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(steady_ms)
}

const fn unix_ms(origin: i64, steady_ms: u64) -> u64 {
    steady_ms.saturating_add_signed(origin)
}

#[cfg(test)]
#[path = "clock_test.rs"]
mod tests;
