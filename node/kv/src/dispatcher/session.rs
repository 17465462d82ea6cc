//! This node's session with the shards: the ids of its attempts in flight.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use thermocline_proto::replica::v1::AttemptId;

use crate::{ErrorKind, Result};

/// Bounds the receipts that a shard keeps for this node.
const MAX_SLOTS: usize = 1 << 16;

pub(super) struct Session {
    id: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_sequence: u64,
    in_flight: BTreeSet<u64>,
    free_slots: Vec<u32>,
}

/// An attempt in flight. Once it is dropped, later ids tell the shards to discard its receipt, and to refuse it if it arrives late.
pub(super) struct Attempt<'a> {
    session: &'a Session,
    pub(super) id: AttemptId,
}

impl Session {
    pub(super) fn new(id: u64) -> Self {
        Self { id, state: Mutex::default() }
    }

    pub(super) fn begin(&self) -> Result<Attempt<'_>> {
        let mut state = self.state.lock();
        let (sequence, in_flight) = (state.next_sequence, state.in_flight.len());
        if in_flight >= MAX_SLOTS {
            let message = format!("this node has {MAX_SLOTS} writes in flight; nothing was written");
            return Err(ErrorKind::Overloaded.error(message).without_effect());
        }
        let slot = state.free_slots.pop().unwrap_or(in_flight as u32);
        let confirmed = state.in_flight.first().copied().unwrap_or(sequence);
        state.next_sequence += 1;
        state.in_flight.insert(sequence);
        drop(state);
        Ok(Attempt { session: self, id: AttemptId { session: self.id, sequence, slot, confirmed } })
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut state = self.session.state.lock();
        state.in_flight.remove(&self.id.sequence);
        state.free_slots.push(self.id.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_confirms_no_attempt_in_flight() {
        let session = Session::new(1);
        let next = || session.begin().map(|attempt| (attempt.id.slot, attempt.id.confirmed)).unwrap();
        let stalled = session.begin().unwrap();
        assert_eq!([next(), next()], [(1, 0); 2]);
        drop(stalled);
        assert_eq!(next(), (0, 3));
    }

    #[test]
    fn the_attempts_in_flight_are_bounded() {
        let session = Session::new(1);
        let attempts: Vec<_> = std::iter::from_fn(|| session.begin().ok()).take(MAX_SLOTS + 1).collect();
        assert_eq!(attempts.iter().map(|attempt| attempt.id.slot).collect::<BTreeSet<_>>().len(), MAX_SLOTS);
    }
}
