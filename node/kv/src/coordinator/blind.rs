//! Group commit of writes that read nothing. A transaction costs each of its shards two log entries however many keys it has, so
//! the writes that arrive during one transaction share the next.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_shard::operation::{Change, Update};
use thermocline_shard::transaction::{Failure, LOCK_TIMEOUTS_MS};
use thermocline_shard::waits;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Coordinator;
use super::commit::{Attempted, LOCK_OVERHEAD_BYTES, Open, committed, error_of, timed_out};
use super::queue::{GROUP_BYTES, Group};
use super::reply::Reply;
use crate::Result;

/// The next group starts after this long even if an unavailable shard stalls the current one.
const MAX_TURN: Duration = Duration::from_millis(200);
/// The writes of a group that is not prepared by then go on separately.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(LOCK_TIMEOUTS_MS[0]);
/// They first wait up to this long for the group's rollback, which an unavailable shard stalls too.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(2);
/// Up to this size, a write outside a group also stores one lock record per shard instead of one per key.
const LOCK_SET_BYTES: usize = 4 << 20;

pub(super) struct Write {
    changes: Vec<Change>,
    /// `None`: the group had no effect, perhaps because of another write.
    reply: Reply<Option<Result<()>>>,
}

/// The changes of a group, with one step for each write. They start at 1, so that a shard stores all its locks in one record.
fn in_steps(writes: Vec<Vec<Change>>) -> Vec<Change> {
    let steps = (1..).zip(writes);
    steps.flat_map(|(step, changes)| changes.into_iter().map(move |change| Change { step, ..change })).collect()
}

impl Coordinator {
    pub(super) async fn write_blind(self: &Arc<Self>, changes: Vec<Change>) -> Result<()> {
        let size =
            |change: &Change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len) + LOCK_OVERHEAD_BYTES;
        let bytes: usize = changes.iter().map(size).sum();
        if bytes <= GROUP_BYTES / 2 && self.has_request_core() {
            let (reply, replied) = Reply::channel(self.dispatcher.router());
            // With one key for all, any writes can share a group.
            let groups =
                self.blind_writes.lock().push(Write { changes: changes.clone(), reply }, vec![Bytes::new()], bytes)?;
            self.start_writes(groups);
            if let Some(result) = replied.await? {
                return result;
            }
        }
        let changes =
            if bytes <= LOCK_SET_BYTES && self.has_request_core() { in_steps(vec![changes]) } else { changes };
        let outcome = self.commit(Update { conditions: Vec::new(), changes }, None).await;
        outcome.and_then(|outcome| committed(&outcome)).map_err(error_of)
    }

    fn start_writes(self: &Arc<Self>, groups: Vec<Group<Write>>) {
        for group in groups {
            tokio::spawn(waits::scope(Arc::clone(self).write_group(group)));
        }
    }

    async fn write_group(self: Arc<Self>, group: Group<Write>) {
        let (Group { jobs, keys, .. }, (turn, turn_ended)) = (group, oneshot::channel());
        let start_next = async {
            let _ = timeout(MAX_TURN, turn_ended).await;
            let next = self.blind_writes.lock().release(&keys);
            self.start_writes(next);
        };
        futures::future::join(Box::pin(self.write_together(jobs, turn)), start_next).await;
    }

    /// Dropping `turn` starts the next group.
    async fn write_together(&self, mut jobs: Vec<Write>, turn: oneshot::Sender<()>) {
        jobs.retain(|write| !write.reply.is_closed());
        if jobs.is_empty() {
            return;
        }
        let (writes, replies): (Vec<_>, Vec<_>) = jobs.into_iter().map(|write| (write.changes, write.reply)).unzip();
        let (update, mut open) = (Update { conditions: Vec::new(), changes: in_steps(writes) }, Open::new(None));
        open.transaction.serve(replies.iter().map(Reply::caller));
        let result = match Box::pin(self.write_once(&mut open, update)).await {
            Ok(()) => Some(Ok(())),
            Err(failure @ Failure::Unknown(_)) => Some(Err(error_of(failure))),
            Err(_) => None,
        };
        let is_aborted = result.is_none();
        // Under load the turn lasts through Finish, so that the clients that are answered now can join the next group.
        let turn = (replies.len() > 1 && !is_aborted).then_some(turn);
        let reply = move || replies.into_iter().for_each(|reply| reply.send(result.clone()));
        if is_aborted {
            self.roll_back(open, reply).await;
        } else {
            self.close(open, reply, move || drop(turn)).await;
        }
    }

    /// Calls `retry` once a failed group has released its locks. A write that met them would prepare shard by shard, and make the next
    /// groups do so too. On a slow cluster those then time out in turn.
    async fn roll_back(&self, open: Open, retry: impl FnOnce()) {
        let (locks, unlocked) = oneshot::channel::<()>();
        let retry_when_unlocked = async move {
            let _ = timeout(ROLLBACK_TIMEOUT, unlocked).await;
            retry();
        };
        futures::future::join(self.close(open, || (), move || drop(locks)), retry_when_unlocked).await;
    }

    async fn write_once(&self, open: &mut Open, update: Update) -> Attempted<()> {
        self.reserve(open, &update, &[])?;
        let prepared =
            timeout(PREPARE_TIMEOUT, open.transaction.prepare(&*self.dispatcher, &update, self.order())).await;
        if prepared.is_err() {
            self.dispatcher.router().report_delay().await;
        }
        match prepared.map_err(|_| Failure::Refused(timed_out()))?? {
            Some(obstacle) => committed(&obstacle),
            None => committed(&open.transaction.commit(&*self.dispatcher).await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use thermocline_shard::operation::plain;

    use super::*;

    #[test]
    fn each_write_of_a_group_is_a_step() {
        // Each letter is a key.
        let write = |letters: &str| letters.bytes().map(|letter| plain(vec![letter].into(), None)).collect::<Vec<_>>();
        let steps = in_steps(vec![write("ab"), write("bc")]).into_iter().map(|change| (change.key[0], change.step));
        assert_eq!(steps.collect::<Vec<_>>(), [(b'a', 1), (b'b', 1), (b'b', 2), (b'c', 2)]);
    }
}
