//! How much of a shard's log is kept, and when its leader slows down: decided from what the leader knows of the others. Pure.
//!
//! An entry is let go once every replica has it. For one that takes nothing the log waits up to a bound; over it the log goes on
//! without that one, which is *marked*: it needs a snapshot. So a dead replica never stops writes, and no log grows without end.
//! For one that takes entries, but too slowly, the leader slows down instead. And so it does for one that gets a copy of the shard:
//! if the log went on without it, the copy would be of no use, and of a shard that is written much none would ever be.
//!
//! The log is not purged past the shard's second copy while that runs: writes wait instead. They wait for no other slow replica.

use std::time::Duration;

use crate::ReplicaId;
use crate::command::Release;

/// What is left of the log's room for a replica that gets a copy lasts for so many seconds, at any time: it never fills.
const LASTS: u64 = 120;
/// For one that gets a copy the leader slows down for so long in all, whatever keeps the copy from its end. How long the copy takes
/// before does not count.
const FILLS: Duration = Duration::from_secs(600);

/// However little space logs have: a release syncs the store, so it frees at least so much, ...
const LEAST_STEP: u64 = 256 << 10;
/// A purge costs an entry and two syncs on every replica. A log may fill most of its share to make a step this large.
const WORTHWHILE_STEP: u64 = 1 << 20;
/// ... a follower may be some entries behind, ...
const LEAST_KEPT: u64 = 8 << 20;
/// ... and writes go on during a copy.
const LEAST_KEPT_FOR_A_COPY: u64 = 128 << 20;

/// Bounds of a shard's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// So many bytes are let go at a time: each time the state machines are synced.
    pub step_bytes: u64,
    /// So many entries, where they are small.
    pub step_entries: u64,
    /// A voter that takes entries may lack so much before the leader slows down.
    pub lag_bytes: u64,
    /// What is kept for replicas that take no entries, at most.
    pub kept_bytes: u64,
    /// One that took nothing and said nothing for so long is dead for the while.
    pub patience: Duration,
    /// One that answers but took nothing for so long is given a snapshot.
    pub stuck: Duration,
}

impl Default for LogBounds {
    fn default() -> Self {
        Self {
            step_bytes: 32 << 20,
            step_entries: 10_000,
            lag_bytes: 64 << 20,
            kept_bytes: 512 << 20,
            patience: Duration::from_secs(3),
            stuck: Duration::from_secs(30),
        }
    }
}

/// The disk space that the logs of one node share, as one of them finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SharedRoom {
    /// What all logs may take together.
    pub(super) bytes: u64,
    /// How many logs there are.
    pub(super) logs: u64,
    /// What the other logs take now.
    pub(super) taken: u64,
}

impl LogBounds {
    /// The bounds of one log in shared space: what the others leave, and at least an equal share. A shard that is being copied may
    /// use twice the whole space, because the copy is of no use unless the log lasts until it has arrived.
    pub(super) fn within(&self, room: SharedRoom, is_copied: bool) -> Self {
        let share = room.bytes / room.logs.max(1);
        let kept_bytes = if is_copied {
            room.bytes.saturating_mul(2).max(LEAST_KEPT_FOR_A_COPY)
        } else {
            room.bytes.saturating_sub(room.taken).max(share).max(LEAST_KEPT)
        };
        Self {
            step_bytes: self.step_bytes.min((share / 4).max((share / 8 * 7).clamp(LEAST_STEP, WORTHWHILE_STEP))),
            lag_bytes: self.lag_bytes.min(kept_bytes / 2),
            kept_bytes: self.kept_bytes.min(kept_bytes),
            ..*self
        }
    }
}

/// The leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogFacts {
    /// The last entry that was let go.
    pub released: u64,
    /// The last one that the leader has applied.
    pub applied: u64,
    /// The bytes of all entries.
    pub bytes: u64,
}

/// Another replica of the group, as the leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// Which.
    pub replica: ReplicaId,
    /// Whether it votes.
    pub votes: bool,
    /// Whether it is waited for: it votes, or a job is to give it a copy.
    pub awaited: bool,
    /// Whether it is being sent a snapshot.
    pub copied: bool,
    /// Up to where its log is the leader's, or will be with the snapshot that it is being sent; `None`: not known.
    pub matched: Option<u64>,
    /// Bytes that it lacks.
    pub lacks_bytes: u64,
    /// For how long it has taken no entry of those that it lacks.
    pub stalled: Duration,
    /// For how long it has been sent no snapshot either.
    pub neglected: Duration,
    /// How long ago it answered; one that installs a snapshot cannot.
    pub silent: Duration,
    /// For how long writes were slowed down for it since it last lacked no more than a live voter may.
    pub slowed: Duration,
}

/// Further facts about a [`Follower`], which is released and cannot grow.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Standing {
    /// Whether it is a data voter, and no other follower is a working one.
    pub(super) is_second_copy: bool,
    /// Whether it has the fault [`Slow`](super::FaultKind::Slow).
    pub(super) is_slow: bool,
}

/// What the leader does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogDecision {
    /// Bytes of writes that may be proposed in a second; `None`: as many as come.
    pub rate: Option<u64>,
    /// What is said in the log that everybody lets go.
    pub release: Option<Release>,
    /// The leader lets go of what it has applied, whatever the group agrees on: it has the data, and whoever lacks an entry is
    /// sent a snapshot then.
    pub lets_go: bool,
}

/// What a follower means for the log.
enum Claim {
    /// It has the entries up to here.
    Has(u64),
    /// It needs what there is now, as far as the log has room for it.
    Holds,
    /// Nothing: it is sent a snapshot when it is back.
    None,
    /// As none, and the log is to say so at once.
    Marked,
    /// As marked, and it is to be sent a snapshot now.
    Stuck,
}

/// What the leader does about its log.
#[must_use]
pub fn decide(bounds: &LogBounds, log: LogFacts, followers: &[Follower], behind: impl Fn(u64) -> u64) -> LogDecision {
    let followers: Vec<_> = followers.iter().map(|follower| (*follower, Standing::default())).collect();
    decide_with(bounds, log, &followers, behind)
}

pub(super) fn decide_with(
    bounds: &LogBounds,
    log: LogFacts,
    followers: &[(Follower, Standing)],
    behind: impl Fn(u64) -> u64,
) -> LogDecision {
    let rate = followers.iter().filter_map(|(follower, standing)| rate_for(bounds, log, follower, *standing)).min();
    let (mut upto, mut holds, mut marked, mut lets_go) = (log.applied, false, false, false);
    for (follower, standing) in followers {
        match claim(bounds, log, follower, *standing) {
            Claim::Has(matched) => upto = upto.min(matched),
            Claim::Holds => holds = true,
            Claim::None => {}
            Claim::Marked => marked = true,
            Claim::Stuck => (marked, lets_go) = (true, true),
        }
    }
    let freed = log.bytes.saturating_sub(behind(upto));
    let due = freed >= bounds.step_bytes || upto.saturating_sub(log.released) >= bounds.step_entries || marked;
    if holds {
        return LogDecision { rate, release: None, lets_go };
    }
    if upto <= log.released || !due {
        return LogDecision { rate, release: None, lets_go };
    }
    let lacks = |follower: &&Follower| follower.matched.is_none_or(|matched| matched < upto);
    let lacking =
        followers.iter().map(|(follower, _)| follower).filter(lacks).map(|follower| follower.replica).collect();
    LogDecision { rate, release: Some(Release { upto, lacking }), lets_go }
}

/// How many bytes a second may be written for the sake of a replica; `None`: as many as come.
pub(super) fn rate_for(bounds: &LogBounds, log: LogFacts, follower: &Follower, standing: Standing) -> Option<u64> {
    let advances = !follower.copied && follower.stalled < bounds.patience;
    if follower.matched.is_none_or(|matched| matched < log.released) {
        return None;
    }
    if standing.is_slow && !standing.is_second_copy {
        return None;
    }
    if follower.votes && advances {
        return (follower.lacks_bytes > bounds.lag_bytes).then_some(0);
    }
    if standing.is_second_copy && !follower.copied && (standing.is_slow || follower.silent < bounds.patience) {
        return (follower.lacks_bytes > bounds.kept_bytes).then_some(0);
    }
    let (free, is_there) = if follower.copied {
        (bounds.kept_bytes / 2, follower.silent < bounds.patience)
    } else {
        (bounds.lag_bytes, advances)
    };
    let is_filled = follower.awaited && is_there && follower.slowed < FILLS && follower.lacks_bytes > free;
    is_filled.then_some(bounds.kept_bytes.saturating_sub(follower.lacks_bytes) / LASTS)
}

/// Whether a follower is down, and has used half of the log that is kept for it. A repair that starts now can end before the purge.
pub(super) fn is_outrun(bounds: &LogBounds, log: LogFacts, follower: &Follower) -> bool {
    let is_purged = follower.matched.is_some_and(|matched| matched < log.released);
    follower.silent >= bounds.patience && (is_purged || follower.lacks_bytes > bounds.kept_bytes / 2)
}

fn claim(bounds: &LogBounds, log: LogFacts, follower: &Follower, standing: Standing) -> Claim {
    let answers = follower.silent < bounds.patience;
    let advances = !follower.copied && follower.stalled < bounds.patience;
    // A snapshot gives up the second copy, so its replacement gets a head start.
    let keeps_copy = standing.is_slow && standing.is_second_copy && follower.matched.is_some();
    let stuck = if keeps_copy { bounds.stuck * 2 } else { bounds.stuck };
    let is_stuck = answers && follower.lacks_bytes > 0 && follower.neglected >= stuck;
    match follower.matched {
        Some(matched) if matched >= log.released => {
            // Where the leader slows down for it instead, nothing is written over the bound.
            let is_over =
                follower.lacks_bytes > bounds.kept_bytes && rate_for(bounds, log, follower, standing).is_none();
            match (is_stuck, is_over) {
                (true, _) => Claim::Stuck,
                (false, true) => Claim::Marked,
                (false, false) => Claim::Has(matched),
            }
        }
        // It has refused this leader's entries from the first on, as one that lost its data before does.
        None if is_stuck => Claim::Stuck,
        // Dead, and marked before.
        Some(_) if !answers => Claim::None,
        _ if log.bytes > bounds.kept_bytes && !advances => Claim::Marked,
        // It is sent a snapshot and then wants what came after it, or it has not answered this leader yet.
        _ => Claim::Holds,
    }
}

#[cfg(test)]
#[path = "log_bounds_test.rs"]
mod tests;
