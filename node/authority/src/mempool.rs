//! The requests that wait for a block, and the outcomes of recent ones. A request stays only while its caller waits.

use std::collections::{HashMap, HashSet, VecDeque, hash_map};

use bytes::Bytes;
use prost::Message;
use thermocline_proto::authority::v1::{self as wire, Write};
use tokio::sync::oneshot;

use crate::block::{MAX_REQUESTS, RequestId};

const MAX_BYTES: usize = 32 << 20;
/// Reads stop at half of this, so that users cannot crowd out writes.
const MAX_PENDING: usize = 4096;
const REMEMBERED_OUTCOMES: usize = 16 << 10;
/// A larger write gets a block of its own.
const TARGET_BLOCK_BYTES: usize = 2 << 20;

/// The result of ordering a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) height: u64,
    pub(crate) applied: bool,
}

struct Pending {
    id: RequestId,
    write: Option<Write>,
    bytes: usize,
    /// The epoch in which the write's grants were checked.
    epoch: u64,
    caller: oneshot::Sender<Outcome>,
}

#[derive(Default)]
pub(crate) struct Mempool {
    pending: Vec<Pending>,
    /// A request can reach a validator after the block that has it.
    outcomes: HashMap<RequestId, Outcome>,
    oldest_first: VecDeque<RequestId>,
}

impl Mempool {
    pub(crate) fn bytes(&self) -> usize {
        self.pending.iter().map(|pending| pending.bytes).sum()
    }

    /// Adds a checked request. `None` if the pool is full.
    pub(crate) fn add(
        &mut self,
        id: RequestId,
        write: Option<Write>,
        epoch: u64,
    ) -> Option<oneshot::Receiver<Outcome>> {
        let (caller, receiver) = oneshot::channel();
        if let Some(outcome) = self.outcomes.get(&id) {
            return caller.send(*outcome).ok().map(|()| receiver);
        }
        self.pending.retain(|pending| !pending.caller.is_closed());
        let (bytes, limit) = write.as_ref().map_or((0, MAX_PENDING / 2), |write| (write.encoded_len(), MAX_PENDING));
        if self.pending.len() >= limit || self.bytes() + bytes > MAX_BYTES {
            return None;
        }
        self.pending.push(Pending { id, write, bytes, epoch, caller });
        Some(receiver)
    }

    /// The write that passed the checks under this id.
    pub(crate) fn checked(&self, id: &RequestId, epoch: u64) -> Option<Write> {
        self.pending.iter().find(|pending| pending.id == *id && pending.epoch == epoch)?.write.clone()
    }

    /// The content of a block: the oldest requests that are not in `ordered`.
    pub(crate) fn select(&self, epoch: u64, mut ordered: HashSet<RequestId>) -> wire::Block {
        let (mut block, mut bytes) = (wire::Block::default(), 0);
        let waiting = self.pending.iter().filter(|pending| !pending.caller.is_closed());
        let candidates = waiting.filter(|pending| pending.epoch == epoch && ordered.insert(pending.id));
        for pending in candidates.take(MAX_REQUESTS) {
            bytes += pending.bytes;
            if let RequestId::Read(id) = &pending.id {
                block.reads.push(Bytes::copy_from_slice(id));
            } else if block.writes.is_empty() || bytes <= TARGET_BLOCK_BYTES {
                block.writes.extend(pending.write.clone());
            }
        }
        block
    }

    /// Answers the callers of a block's requests. A request that is ordered twice keeps its first outcome.
    pub(crate) fn complete(&mut self, outcomes: impl IntoIterator<Item = (RequestId, Outcome)>) {
        for (id, outcome) in outcomes {
            if let hash_map::Entry::Vacant(entry) = self.outcomes.entry(id) {
                entry.insert(outcome);
                self.oldest_first.push_back(id);
            }
        }
        for pending in std::mem::take(&mut self.pending).into_iter().filter(|pending| !pending.caller.is_closed()) {
            match self.outcomes.get(&pending.id) {
                Some(outcome) => _ = pending.caller.send(*outcome),
                None => self.pending.push(pending),
            }
        }
        for id in self.oldest_first.drain(..self.outcomes.len().saturating_sub(REMEMBERED_OUTCOMES)) {
            self.outcomes.remove(&id);
        }
    }

    /// Fails all waiting callers, who then retry.
    pub(crate) fn abort(&mut self) {
        self.pending.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(bytes: usize) -> Option<Write> {
        Some(Write {
            body: Some(wire::Signed { payload: vec![0; bytes].into(), ..Default::default() }),
            grants: Vec::new(),
        })
    }

    #[test]
    fn a_full_pool_has_room_again_when_a_caller_leaves() {
        let mut pool = Mempool::default();
        let [first, _second, third] = [1, 2, 3].map(|id| pool.add(RequestId::Write([id; 32]), write(11 << 20), 1));
        assert!(third.is_none());
        assert_eq!(pool.select(1, HashSet::new()).writes.len(), 1);
        assert!(pool.select(2, HashSet::new()).writes.is_empty());
        drop(first);
        assert!(pool.add(RequestId::Write([3; 32]), write(11 << 20), 1).is_some());
    }

    #[test]
    fn a_late_caller_gets_the_first_outcome_of_its_write() {
        let (mut pool, id) = (Mempool::default(), RequestId::Write([1; 32]));
        let outcome = |height| Outcome { height, applied: height == 2 };
        pool.complete([(RequestId::Read([1; 32]), outcome(1)), (id, outcome(2)), (id, outcome(3))]);
        assert_eq!(pool.add(id, write(1), 1).unwrap().try_recv(), Ok(outcome(2)));
    }
}
