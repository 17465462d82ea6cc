//! Runs programs: in their shard if the keys share one, and otherwise optimistically in the front end.
//!
//! An optimistic attempt reads the heads of its keys, computes the effects, and commits them on the condition that the heads which
//! it used are unchanged. Every write to a collection rewrites its head, so that condition covers the elements too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_structures::{Effects, Entry, Memory, Program, Records, head_of, reply_len};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::error::{Error, Result};
use crate::memory::{ALLOWANCE, ITEM_OVERHEAD, Reservation};
use crate::{Failure, Frontend, Scan, Storage, Versions};

const CONCURRENT_READS: usize = 64;
const MAX_BACKOFF: Duration = Duration::from_millis(100);
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The encoded replies of a program's commands.
pub(crate) struct Replies(Bytes);

impl Replies {
    /// Whether a watched key has changed.
    pub(crate) const fn is_aborted(&self) -> bool {
        self.0.is_empty()
    }

    /// The next command's reply. Every command must get one, or the client would match replies to the wrong commands.
    pub(crate) fn take(&mut self) -> Bytes {
        match reply_len(&self.0).filter(|length| *length <= self.0.len()) {
            Some(length) => self.0.split_to(length),
            None => Bytes::from_static(b"-ERR the shard sent no reply for the command\r\n"),
        }
    }
}

impl Frontend {
    /// Runs a program atomically.
    pub(crate) async fn execute(&self, program: &Program) -> Result<Replies> {
        if let Some(replies) = self.execute_in_shard(program).await? {
            return Ok(replies);
        }
        let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, Duration::from_millis(2));
        while Instant::now() < deadline {
            if let Some(replies) = Box::pin(self.attempt(program)).await? {
                return Ok(replies);
            }
            sleep(backoff.mul_f64(self.random() as f64 / u64::MAX as f64)).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
        Err(Error::fixed("TRYAGAIN the keys are in several shards and kept changing for 10 s; nothing was written"))
    }

    /// `None`, without effect, if the keys span shards.
    pub(crate) async fn execute_in_shard(&self, program: &Program) -> Result<Option<Replies>> {
        if program.keys().is_empty() {
            let Ok(effects) =
                thermocline_structures::run(&program.encode(), self.host.now_ms(), &mut Memory::default());
            return Ok(Some(Replies(effects.reply)));
        }
        Ok(self.storage.run(program.keys().to_vec(), program.encode(), program.is_read_only()).await?.map(Replies))
    }

    /// One optimistic attempt. `None`, without effect, after a conflict.
    pub(crate) async fn attempt(&self, program: &Program) -> Result<Option<Replies>> {
        let mut view = self.read_heads(program.keys()).await?;
        let (code, now_ms) = self.host.timed(program.encode()).await?;
        let permit = self.blocking.acquire().await;
        let computed =
            tokio::task::spawn_blocking(move || (thermocline_structures::run(&code, now_ms, &mut view), view));
        let (effects, view) = computed.await.map_err(|error| format!("ERR cannot run the command: {error}"))?;
        drop(permit);
        let (Effects { reply, changes, .. }, used) = (effects?, view.used_versions());
        let is_valid = if reply.is_empty() {
            // A watched key has changed, whatever has happened since.
            true
        } else if changes.is_empty() {
            self.versions(used.iter().map(|(key, _)| key.clone()).collect()).await? == used
        } else if program.adds_data() {
            self.storage.commit(used, changes).await?
        } else {
            self.storage.commit_freeing(used, changes).await?
        };
        self.statistics.conflicts.add(usize::from(!is_valid));
        Ok(is_valid.then_some(Replies(reply)))
    }

    /// The current versions of keys, in the same order.
    pub(crate) async fn versions(&self, keys: Vec<Bytes>) -> Result<Versions, Failure> {
        let version = |key: Bytes| async { Ok((key.clone(), self.storage.get(key).await?.map(|entry| entry.version))) };
        stream::iter(keys).map(version).buffered(CONCURRENT_READS).try_collect().await
    }

    async fn read_heads(&self, keys: &[Bytes]) -> Result<View> {
        let read = |key: Bytes| async {
            let (entry, shard_end) = (self.storage.get(key.clone()).await?, self.storage.shard_end(&key).await?);
            Ok::<_, Failure>((key, Head { entry, shard_end, is_used: false }))
        };
        let keys: BTreeSet<Bytes> = keys.iter().cloned().collect();
        let mut reads = stream::iter(keys).map(read).buffer_unordered(CONCURRENT_READS);
        let (mut heads, mut memory) = (BTreeMap::new(), self.pool.reservation(ALLOWANCE));
        while let Some((key, head)) = reads.try_next().await? {
            memory.grow(footprint(&key, head.entry.as_ref()))?;
            heads.insert(key, head);
        }
        Ok(View { heads, memory, storage: Arc::clone(&self.storage), runtime: Handle::current() })
    }
}

fn footprint(key: &[u8], entry: Option<&Entry>) -> usize {
    key.len() + entry.map_or(0, |entry| entry.value.len()) + ITEM_OVERHEAD
}

struct Head {
    entry: Option<Entry>,
    shard_end: Bytes,
    /// A head that the program only overwrites cannot conflict.
    is_used: bool,
}

/// The records of an attempt. It blocks its thread to read elements.
struct View {
    heads: BTreeMap<Bytes, Head>,
    memory: Reservation,
    storage: Arc<dyn Storage>,
    runtime: Handle,
}

impl View {
    fn used_versions(&self) -> Versions {
        let used = self.heads.iter().filter(|(_, head)| head.is_used);
        used.map(|(key, head)| (key.clone(), head.entry.as_ref().map(|entry| entry.version))).collect()
    }
}

impl Records for View {
    type Error = Error;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>> {
        if let Some(head) = self.heads.get_mut(key) {
            head.is_used = true;
            return Ok(head.entry.clone());
        }
        let entry = self.runtime.block_on(self.storage.get(Bytes::copy_from_slice(key)))?;
        self.memory.grow(footprint(key, entry.as_ref()))?;
        Ok(entry)
    }

    fn scan(&mut self, start: &[u8], end: &[u8], reverse: bool, limit: usize) -> Result<Vec<(Bytes, Entry)>> {
        if start >= end {
            return Ok(Vec::new());
        }
        let records =
            self.runtime.block_on(self.storage.scan(Scan { start, end, reverse, limit, keys_only: false }))?;
        self.memory.grow(records.iter().map(|(key, entry)| footprint(key, Some(entry))).sum())?;
        Ok(records)
    }

    /// An element must be in the shard of its head.
    fn owns(&self, key: &[u8]) -> bool {
        let head = head_of(key).and_then(|head| self.heads.get(head));
        head.is_none_or(|head| head.shard_end.is_empty() || key < head.shard_end.as_ref())
    }
}
