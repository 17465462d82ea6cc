//! Reads the keys of programs from their shards, and evaluates the programs on this node.
//!
//! Strings and small collections are evaluated in place. A program that needs element records runs again on a thread, which blocks
//! for each read. A script always runs there.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_proto::replica::v1::{self as wire, Program};
use thermocline_proto::v1::{Condition, DetailedRecord, RecordType};
use thermocline_shard::operation::Outcome;
use thermocline_shard::program::staging_key;
use thermocline_shard::waits::{self, Stage};
use thermocline_structures::{is_dynamic, needs_values, sets_expiry};
use tokio::sync::{Mutex, Semaphore};

use super::commit::MAX_LOCK_BYTES;
use super::pushdown::{Pushdown, Pushed};
use super::source::ShardSource;
use super::view::{Evaluated, Heads, NoSource, unchanged};
use crate::byte_bound::HeldBytes;
use crate::dispatcher::{LARGE_READ_BYTES, ReadLimit};
use crate::environment::Node;
use crate::visibility::{Archive, is_stub};
use crate::{Dispatcher, ErrorKind, Result, deadlines, limits};

const THREADS: usize = 16;

/// Whether the caller's transaction has locked the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locks {
    None,
    Held,
}

pub(super) struct ProgramReader {
    node: Arc<dyn Node>,
    dispatcher: Arc<Dispatcher>,
    archive: Archive,
    /// These are by [`Locks`], because a read without locks may wait for those of an evaluation that needs its turn.
    threads: [Arc<Semaphore>; 2],
    script_threads: [Arc<Semaphore>; 2],
    large: [Mutex<()>; 2],
}

/// The keys of programs, sorted and distinct.
pub(super) fn keys_of(programs: &[Program]) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = programs.iter().flat_map(|program| &program.keys).cloned().collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

impl ProgramReader {
    pub(super) fn new(node: Arc<dyn Node>, dispatcher: Arc<Dispatcher>, archive: Archive) -> Self {
        let threads = || [THREADS; 2].map(Semaphore::new).map(Arc::new);
        Self { node, dispatcher, archive, threads: threads(), script_threads: threads(), large: Default::default() }
    }

    /// A deadline from a clock that is behind would make the leaders delete the record.
    pub(super) async fn require_time(&self, program: &Program) -> Result<()> {
        if !self.node.has_time() && sets_expiry(&program.code) {
            self.node.await_time().await;
            if !self.node.has_time() {
                let message = "this node has not compared its clock with a peer's yet";
                return Err(ErrorKind::Unavailable.error(message).without_effect());
            }
        }
        Ok(())
    }

    /// `None` if the program may read a record.
    pub(super) fn evaluate_blind(&self, program: &Program) -> Option<Evaluated> {
        if is_dynamic(&program.code) {
            return None;
        }
        let evaluated = self.heads(Vec::new(), Vec::new()).evaluate(slice::from_ref(program), &mut NoSource).ok()?;
        // Where elements may go depends on the shard boundaries.
        let has_elements = evaluated.update.changes.iter().any(|change| change.r#type() == RecordType::Element);
        (!has_elements).then_some(evaluated)
    }

    /// Evaluates without locks. The result is valid only if its conditions hold afterwards.
    pub(super) async fn evaluate(&self, programs: &[Program]) -> Result<Evaluated> {
        self.evaluate_on(programs, keys_of(programs), Locks::None, None).await
    }

    /// Evaluates on `keys`, which are sorted and include the declared ones, at the current time unless one is pinned.
    pub(super) async fn evaluate_on(
        &self,
        programs: &[Program],
        keys: Vec<Bytes>,
        locks: Locks,
        pinned_ms: Option<u64>,
    ) -> Result<Evaluated> {
        let mut limit = self.limit(locks);
        self.run(&self.heads_within(&mut limit, programs, keys, locks, pinned_ms).await?, programs, locks).await
    }

    /// Reads the heads for a long evaluation under locks, which must not keep the turn of large reads.
    pub(super) async fn read_heads(
        &self,
        programs: &[Program],
        keys: Vec<Bytes>,
        pinned_ms: Option<u64>,
    ) -> Result<Heads> {
        self.heads_within(&mut self.limit(Locks::Held), programs, keys, Locks::Held, pinned_ms).await
    }

    async fn heads_within(
        &self,
        limit: &mut ReadLimit<'_>,
        programs: &[Program],
        keys: Vec<Bytes>,
        locks: Locks,
        pinned_ms: Option<u64>,
    ) -> Result<Heads> {
        let options = wire::ReadKeys {
            omit_plain_values: !programs.iter().any(|program| needs_values(&program.code)),
            holds_locks: locks == Locks::Held,
            ..wire::ReadKeys::default()
        };
        let records = self.dispatcher.read_all(&keys, &options, limit).await?;
        let mut heads = Heads { boundaries: self.boundaries(&keys).await?, ..self.heads(keys, records) };
        heads.tokens = Box::pin(self.watch_tokens(programs, locks)).await?;
        heads.now_ms = pinned_ms.unwrap_or(heads.now_ms);
        Ok(heads)
    }

    /// Runs a read-only program on the records of one moment. `None` if writers kept changing them.
    pub(super) async fn query(&self, program: &Program) -> Result<Option<Outcome>> {
        let (keys, omits_values) = (keys_of(slice::from_ref(program)), !needs_values(&program.code));
        let mut limit = self.limit(Locks::None);
        let Some(records) = self.dispatcher.read_atomically(&keys, omits_values, &mut limit).await? else {
            return Ok(None);
        };
        let mut heads = self.heads(keys, records);
        if let Some(pushdown) = Pushdown::plan(&self.dispatcher, program, &heads) {
            let rest = match Box::pin(self.query_on(&mut heads, &pushdown.rest())).await? {
                Some(outcome) if staging_key(&outcome).is_some() => return Ok(Some(outcome)),
                Some(Outcome::Reply(rest)) if !rest.is_empty() => rest,
                conflict_or_abort => return Ok(conflict_or_abort),
            };
            match Box::pin(pushdown.finish(&self.dispatcher, &heads, rest)).await? {
                Pushed::Reply(reply) => return Ok(Some(Outcome::Reply(reply))),
                Pushed::Conflict => return Ok(None),
                Pushed::Declined => {}
            }
        }
        self.query_on(&mut heads, program).await
    }

    /// As [`query`](Self::query), on heads of one moment.
    async fn query_on(&self, heads: &mut Heads, program: &Program) -> Result<Option<Outcome>> {
        let programs = slice::from_ref(program);
        let mut evaluated = self.run(heads, programs, Locks::None).await?;
        if let [Outcome::Archived(_)] = evaluated.outcomes[..] {
            let _memory = Box::pin(self.fetch_stubs(heads)).await?;
            evaluated = self.run(heads, programs, Locks::None).await?;
        }
        let is_valid = !evaluated.has_read_elements || Box::pin(self.still_hold(&evaluated.update.conditions)).await?;
        Ok(evaluated.outcomes.pop().filter(|_| is_valid))
    }

    /// Whether conditions on records that were read earlier have all held at one moment since.
    pub(super) async fn still_hold(&self, conditions: &[Condition]) -> Result<bool> {
        let keys: Vec<Bytes> = conditions.iter().map(|condition| condition.key.clone()).collect();
        let mut limit = ReadLimit::new(self.max_bytes(), None);
        // An unchanged version has lasted since the earlier read, but a missing key may have existed meanwhile.
        let records = if conditions.iter().any(|condition| condition.expected == Some(unchanged(None))) {
            Box::pin(self.dispatcher.read_atomically(&keys, true, &mut limit)).await?
        } else {
            let options = wire::ReadKeys { omit_plain_values: true, ..wire::ReadKeys::default() };
            Some(self.dispatcher.read_all(&keys, &options, &mut limit).await?)
        };
        let Some(records) = records else { return Ok(false) };
        Ok(conditions
            .iter()
            .zip(records)
            .all(|(condition, record)| condition.expected == Some(unchanged(record.as_ref()))))
    }

    fn heads(&self, keys: Vec<Bytes>, records: Vec<Option<DetailedRecord>>) -> Heads {
        let time = self.node.time();
        // The shards' leaders check the resulting deadlines against their own clocks.
        let deadline_rules = deadlines::rules(time, 0);
        let transaction_bytes = limits::max_batch_bytes(self.node.memory_limit()).min(MAX_LOCK_BYTES);
        Heads { keys, records, now_ms: time.estimate_ms(), deadline_rules, transaction_bytes, ..Heads::default() }
    }

    /// The limit on the heads of one evaluation.
    pub(super) fn max_bytes(&self) -> usize {
        (self.node.memory_limit() / 8).clamp(32 << 20, 512 << 20) as usize
    }

    fn limit(&self, locks: Locks) -> ReadLimit<'_> {
        ReadLimit::new(self.max_bytes(), Some(&self.large[locks as usize]))
    }

    async fn watch_tokens(&self, programs: &[Program], locks: Locks) -> Result<BTreeMap<Bytes, u64>> {
        let keys: Vec<_> = programs.iter().flat_map(|program| &program.watches).map(|one| one.key.clone()).collect();
        let tokens = self.dispatcher.watch_tokens(&keys, locks == Locks::Held).await?;
        Ok(keys.into_iter().zip(tokens).filter_map(|(key, token)| Some((key, token?))).collect())
    }

    async fn boundaries(&self, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let (router, mut boundaries) = (self.dispatcher.router(), Vec::new());
        for key in keys {
            let end = router.shard_end(key).await?;
            boundaries.extend(end.starts_with(key).then_some(end));
        }
        Ok(boundaries)
    }

    async fn fetch_stubs(&self, heads: &mut Heads) -> Result<HeldBytes> {
        let pool = self.dispatcher.replicas().reader().pool();
        let mut memory = pool.answer_bytes();
        while heads.records.iter().flatten().any(is_stub) {
            let before = heads.bytes();
            self.archive.fill_some(heads.records.iter_mut().flatten().collect(), true).await?;
            limits::at_most("a command across shards", "bytes of values", heads.bytes(), self.max_bytes())?;
            pool.grow(&mut memory, heads.bytes() - before)?;
        }
        Ok(memory)
    }

    async fn run(&self, heads: &Heads, programs: &[Program], locks: Locks) -> Result<Evaluated> {
        let has_scripts = programs.iter().any(|program| is_dynamic(&program.code));
        if heads.bytes() <= LARGE_READ_BYTES
            && !has_scripts
            && let Ok(evaluated) = heads.evaluate(programs, &mut NoSource)
        {
            return Ok(evaluated);
        }
        let threads = if has_scripts { &self.script_threads } else { &self.threads };
        let permit = waits::during(Stage::Queue, Box::pin(Arc::clone(&threads[locks as usize]).acquire_owned())).await;
        let (heads, programs) = (heads.clone(), programs.to_vec());
        let mut source = ShardSource::new(Arc::clone(&self.dispatcher), locks, self.max_bytes());
        let evaluate = move || {
            // The thread outlives a caller that goes away.
            let _permit = permit;
            let evaluated = heads.evaluate(&programs, &mut source)?;
            source.finish().map(|()| evaluated)
        };
        let evaluated = waits::during(Stage::Other, tokio::task::spawn_blocking(evaluate)).await;
        evaluated.map_err(|error| {
            ErrorKind::Internal.error(format!("cannot evaluate the command: {error}")).with_source(error)
        })?
    }
}
