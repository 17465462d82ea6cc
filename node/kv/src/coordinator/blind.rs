//! Group commit of writes that read nothing. A transaction costs each of its shards two log entries however many keys it has, so
//! the writes that arrive during one transaction share the next.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_shard::operation::{Change, Update};
use thermocline_shard::transaction::{Failure, LOCK_TIMEOUTS_MS};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Coordinator;
use super::commit::{Attempted, LOCK_OVERHEAD_BYTES, Open, committed, error_of, timed_out, unended};
use super::queue::{GROUP_BYTES, Group};
use crate::Result;

/// The next group starts after this long even if an unavailable shard stalls the current one.
const MAX_TURN: Duration = Duration::from_millis(200);
/// The writes of a group that is not prepared by then go on separately.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(LOCK_TIMEOUTS_MS[0]);

pub(super) struct Write {
    changes: Vec<Change>,
    bytes: usize,
    /// `None`: the group had no effect, perhaps because of another write.
    reply: oneshot::Sender<Option<Result<()>>>,
}

/// Splits writes into those that share a transaction, and the rest. A transaction keeps only the last change of a key, so a watch would
/// miss an earlier one.
fn split_disjoint(writes: Vec<Write>) -> (Vec<Write>, Vec<Write>) {
    let mut taken = BTreeSet::<Bytes>::new();
    writes.into_iter().partition(|write| {
        let is_disjoint = !write.changes.iter().any(|change| taken.contains(&change.key));
        if is_disjoint {
            taken.extend(write.changes.iter().map(|change| change.key.clone()));
        }
        is_disjoint
    })
}

impl Coordinator {
    pub(super) async fn write_blind(self: &Arc<Self>, changes: Vec<Change>) -> Result<()> {
        let size =
            |change: &Change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len) + LOCK_OVERHEAD_BYTES;
        let bytes = changes.iter().map(size).sum();
        if bytes <= GROUP_BYTES / 2 {
            let (reply, replied) = oneshot::channel();
            // With one key for all, any writes can share a group.
            let groups = self.blind_writes.lock().push(
                Write { changes: changes.clone(), bytes, reply },
                vec![Bytes::new()],
                bytes,
            )?;
            self.start_writes(groups);
            if let Some(result) = replied.await.map_err(|_| unended())? {
                return result;
            }
        }
        let outcome = self.commit(Update { conditions: Vec::new(), changes }, None).await;
        outcome.and_then(|outcome| committed(&outcome)).map_err(error_of)
    }

    fn start_writes(self: &Arc<Self>, groups: Vec<Group<Write>>) {
        for group in groups {
            tokio::spawn(Arc::clone(self).write_group(group));
        }
    }

    async fn write_group(self: Arc<Self>, group: Group<Write>) {
        let (mut update, mut replies, mut open) = (Update::default(), Vec::new(), Open::new(None));
        let (writes, later) = split_disjoint(group.jobs);
        self.blind_writes.lock().defer(later.into_iter().map(|write| (write.bytes, write)), &group.keys);
        for write in writes {
            update.changes.extend(write.changes);
            replies.push(write.reply);
        }
        let result = {
            let mut written = Box::pin(self.write_once(&mut open, update));
            let in_time = timeout(MAX_TURN, &mut written).await;
            let next = self.blind_writes.lock().release(&group.keys);
            self.start_writes(next);
            match in_time {
                Ok(result) => result,
                Err(_) => written.await,
            }
        };
        let result = match result {
            Ok(()) => Some(Ok(())),
            Err(failure @ Failure::Unknown(_)) => Some(Err(error_of(failure))),
            Err(_) => None,
        };
        self.close(open, move || replies.into_iter().for_each(|reply| drop(reply.send(result.clone()))), || ()).await;
    }

    async fn write_once(&self, open: &mut Open, update: Update) -> Attempted<()> {
        self.reserve(open, &update, &[])?;
        let prepared =
            timeout(PREPARE_TIMEOUT, open.transaction.prepare(&*self.dispatcher, &update, self.order())).await;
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
    fn writes_to_one_key_do_not_share_a_transaction() {
        // Each letter is a key, and the size numbers the write.
        let writes = ["ab", "bc", "cd", "a"].into_iter().enumerate().map(|(bytes, letters)| Write {
            changes: letters.bytes().map(|letter| plain(vec![letter].into(), None)).collect(),
            bytes,
            reply: oneshot::channel().0,
        });
        let (now, later) = split_disjoint(writes.collect());
        let numbers = |writes: &[Write]| writes.iter().map(|write| write.bytes).collect::<Vec<_>>();
        assert_eq!((numbers(&now), numbers(&later)), (vec![0, 2], vec![1, 3]));
    }
}
