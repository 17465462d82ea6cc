//! A write on its way through the proposer, and its caller.

use bytes::Bytes;
use prost::Message;
use thermocline_engine::KeyRange;
use thermocline_proto::LONGEST_WRITE;
use thermocline_structures::{head_of, is_dynamic, split_point};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::latches::{Claim, Claimant, Mode};
use super::{SubmitError, Waiter};
use crate::evaluation::{Evaluated, read_keys};
use crate::machine::Answer;
use crate::operation::{
    Kind, Operation, Outcome, Update, YIELD_AFTER, answer_of, continues_locks, hull, keys_of, locked_by, range_of,
    yields,
};
use crate::waits::{Stage, Waits};

/// After this many reruns a program leaves its group, whose other members may be changing which keys it uses.
const RERUNS_IN_GROUP: u8 = 2;
/// A sorted batch of an import latches its range from this size on, which costs less than a latch for each key.
const RANGE_LATCH_CHANGES: usize = 2048;

/// Who waits for a request.
pub(super) enum Caller {
    /// One of several plain writes.
    Batched(Waiter),
    Single {
        reply: oneshot::Sender<(Result<Outcome, SubmitError>, Waits)>,
        starts_clock: bool,
    },
    /// It proposes an entry of its own once it has the latch.
    Latch(oneshot::Sender<RangeLatch>),
}

/// A shared latch on a range. Dropping it says that the outcome of its entry is unknown.
pub(in crate::host) struct RangeLatch(pub(super) oneshot::Sender<()>);

impl RangeLatch {
    pub(in crate::host) fn applied(self) {
        // A proposer that has ended has no latches.
        let _ = self.0.send(());
    }
}

pub(super) struct Request {
    pub(super) operation: Operation,
    pub(super) caller: Caller,
    pub(super) claim: Claim,
    pub(super) ticket: u64,
    pub(super) evaluated: Option<Evaluated>,
    /// Whether the leader has yet to read records for it.
    pub(super) must_read: bool,
    /// How often apply has refused its effect as stale.
    pub(super) refusals: u8,
    /// How often its effect was dropped because it lacked the latches of undeclared keys.
    pub(super) reruns: u8,
    /// The time of its reruns, so that keys which depend on the time or on random numbers stay the same.
    pub(super) pinned_ms: Option<u64>,
    /// When the proposer received it.
    pub(super) arrived: Option<Instant>,
    /// Its time from then until it was ready to be proposed.
    pub(super) waits: Waits,
}

impl Request {
    pub(super) fn new(operation: Operation, caller: Caller) -> Self {
        let claim = claim_of(operation.kind.as_ref());
        Self {
            operation,
            caller,
            claim,
            ticket: 0,
            evaluated: None,
            must_read: false,
            refusals: 0,
            reruns: 0,
            pinned_ms: None,
            arrived: None,
            waits: Waits::default(),
        }
    }

    pub(super) fn for_range(range: &KeyRange, granted: oneshot::Sender<RangeLatch>) -> Self {
        Self { claim: range_claim(range), ..Self::new(Operation::default(), Caller::Latch(granted)) }
    }

    /// Makes its claim exclusive. It must neither hold nor await its latches.
    pub(super) fn restrict(&mut self, to: Mode) {
        if let Claim::Keys(_, mode) = &mut self.claim
            && *mode != Mode::Alone
        {
            *mode = to;
        }
    }

    /// The keys that its evaluation used beyond its claim.
    pub(super) fn undeclared(&self) -> &[Bytes] {
        self.evaluated.as_ref().map_or(&[], |evaluated| &evaluated.undeclared)
    }

    /// The keys of its program, if that is dynamic.
    pub(super) fn script_keys(&self) -> Option<&[Bytes]> {
        match &self.operation.kind {
            Some(Kind::Program(program)) if is_dynamic(&program.code) => Some(&program.keys),
            _ => None,
        }
    }

    /// Adds the undeclared keys to its program and its claim.
    pub(super) fn declare_keys(&mut self) {
        if let (Some(evaluated), Some(Kind::Program(program)), Claim::Keys(claimed, _)) =
            (&mut self.evaluated, &mut self.operation.kind, &mut self.claim)
        {
            claimed.extend_from_slice(&evaluated.undeclared);
            program.keys.append(&mut evaluated.undeclared);
        }
    }

    /// Makes its next evaluation hold the keys that the last one lacked. It must neither hold nor await its latches.
    pub(super) fn prepare_rerun(&mut self) {
        self.declare_keys();
        self.reruns += 1;
        if self.reruns >= RERUNS_IN_GROUP {
            self.restrict(Mode::Alone);
        }
        // Only once it has run alone: a later request must not get a time from before its arrival.
        if self.reruns > RERUNS_IN_GROUP {
            self.pinned_ms = self.evaluated.as_ref().and_then(|evaluated| Some(evaluated.effect.guard?.from_ms));
        }
    }

    pub(super) const fn has_latches(&self) -> bool {
        !matches!(&self.claim, Claim::Keys(keys, _) if keys.is_empty())
    }

    /// Whether it is a step of a transaction that takes, holds or releases locks.
    pub(super) const fn is_urgent(&self) -> bool {
        matches!(self.operation.kind, Some(Kind::Prepare(_) | Kind::Commit(_) | Kind::Finish(_)))
    }

    pub(super) const fn starts_clock(&self) -> bool {
        matches!(self.caller, Caller::Single { starts_clock: true, .. })
    }

    /// When it stops waiting for its keys, if it could deadlock.
    pub(super) fn yields_at(&self) -> Option<Instant> {
        Some(self.arrived.filter(|_| self.operation.kind.as_ref().is_some_and(yields))? + YIELD_AFTER)
    }

    /// Gives `stage` the time since its last one ended.
    pub(super) fn end_stage(&mut self, stage: Stage, now: Instant) {
        self.waits.fill(stage, now - self.arrived.unwrap_or(now));
    }

    /// Its size in the log.
    pub(super) fn bytes(&self) -> usize {
        self.evaluated.as_ref().map_or_else(|| self.operation.encoded_len(), |one| one.effect.encoded_len())
    }

    pub(super) fn is_abandoned(&self) -> bool {
        match &self.caller {
            Caller::Batched(waiter) => waiter.is_gone(),
            Caller::Single { reply, .. } => {
                reply.is_closed() || self.arrived.is_some_and(|at| at.elapsed() >= LONGEST_WRITE)
            }
            Caller::Latch(granted) => granted.is_closed(),
        }
    }

    pub(super) fn reply(self, result: Result<Outcome, SubmitError>) {
        match self.caller {
            Caller::Batched(waiter) => {
                waiter.tell(result.map(|outcome| answer_of(&outcome)).or_else(|error| error.or_retry(Answer::Frozen)));
            }
            Caller::Single { reply, .. } => drop(reply.send((result, self.waits))),
            Caller::Latch(_) => {}
        }
    }
}

impl Claimant for Request {
    fn claim(&self) -> &Claim {
        &self.claim
    }

    fn ticket(&self) -> u64 {
        self.ticket
    }
}

/// The claim of an operation for which the leader reads nothing. The latch of a collection's head covers its elements.
///
/// The later steps of a transaction claim nothing: they change only locked keys, and no request is evaluated on those.
fn claim_of(kind: Option<&Kind>) -> Claim {
    let (mut keys, mode): (Vec<Bytes>, _) = match kind {
        Some(Kind::Update(update)) if is_sorted_bulk(update) => {
            let ends = update.changes.first().into_iter().chain(update.changes.last());
            return hull(ends.map(|change| &change.key)).map_or_else(|| claim_of(None), |range| range_claim(&range));
        }
        Some(Kind::Update(update)) => (keys_of(update).cloned().collect(), Mode::Shared),
        Some(Kind::Prepare(prepare)) if continues_locks(prepare) => (Vec::new(), Mode::Shared),
        // Later requests must see its locks before they are proposed.
        Some(Kind::Prepare(prepare)) => (locked_by(prepare).cloned().collect(), Mode::Alone),
        Some(Kind::DeleteRange(span)) => {
            return range_of(span).map_or_else(|| claim_of(None), |range| range_claim(&range));
        }
        other => (other.map(read_keys).unwrap_or_default(), Mode::Shared),
    };
    for key in &mut keys {
        if let Some(length) = head_of(key).map(<[u8]>::len) {
            key.truncate(length);
        }
    }
    keys.dedup();
    Claim::Keys(keys, mode)
}

fn is_sorted_bulk(Update { conditions, changes }: &Update) -> bool {
    changes.len() >= RANGE_LATCH_CHANGES
        && conditions.is_empty()
        && changes.is_sorted_by(|left, right| left.bulk && left.key < right.key)
}

/// A range that starts among the elements of a collection also claims its head.
fn range_claim(range: &KeyRange) -> Claim {
    Claim::Range(range.hull(&KeyRange::single(split_point(range.start()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::{Change, plain};

    #[test]
    fn a_large_bulk_update_claims_its_range_only_if_it_is_sorted() {
        let put = |number: usize| Change { bulk: true, ..plain(format!("{number:05}").into(), Some(Bytes::new())) };
        let mut update = Update { conditions: Vec::new(), changes: (0..RANGE_LATCH_CHANGES).map(put).collect() };
        let claim = claim_of(Some(&Kind::Update(update.clone())));
        assert!(matches!(claim, Claim::Range(range) if keys_of(&update).all(|key| range.contains(key))));
        update.changes.swap(0, 9);
        assert!(matches!(claim_of(Some(&Kind::Update(update))), Claim::Keys(_, Mode::Shared)));
    }
}
