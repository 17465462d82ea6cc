//! Runs a program that rewrites a large collection or stores a large value (ADR 0056).
//!
//! The client's node locks the program's keys, and renews the locks while it evaluates. The evaluation *stages* each large new
//! generation: it writes the elements to their shard, one batch for each log entry. No head names them until the commit.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use thermocline_proto::replica::v1::Program;
use thermocline_proto::v1::{DetailedRecord, RecordType};
use thermocline_shard::operation::{Change, Outcome, plain};
use thermocline_shard::transaction::{Failure, Lease};
use thermocline_shard::waits::{self, Stage};
use thermocline_structures::field_expiry::Deadlines;
use thermocline_structures::{generation_prefix, head_of, only_deletes};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Coordinator;
use super::commit::{Attempted, Open, error_of};
use super::evaluation::Locks;
use super::reply::Reply;
use super::source::ShardSource;
use super::view::{Evaluated, Source};
use crate::environment::Node;
use crate::{Dispatcher, ErrorKind, KvError, Result};

/// The programs that stage at once on one node. Each has a thread and a few pages of records.
pub(super) const MAX_STAGING: usize = 2;
/// A further one holds its arguments in memory while it waits, and the running ones may take minutes.
const TURN_TIMEOUT: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Gives the first attempt a lock timeout of several renewals.
const EVALUATION_TIME: Duration = RENEWAL_INTERVAL.saturating_mul(2);
/// A program that only removes data may stage this much although the tiers are full or a quota is exceeded.
const UNCHECKED_BYTES: usize = 64 << 20;
/// A busy node delays the work for up to a minute at a time, because an error would discard all of it.
const OVERLOAD_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(5))
    .with_max_delay(Duration::from_millis(200))
    .with_max_times(300);

impl Coordinator {
    /// Runs a program that may stage. It also locks `key`, which the program may not have declared.
    pub(super) async fn run_staged(self: &Arc<Self>, program: &Program, key: Option<Bytes>) -> Result<Outcome> {
        self.reader.require_time(program).await?;
        let turn = waits::during(Stage::Queue, Box::pin(take_turn(Arc::clone(&self.staging)))).await?;
        let (this, program) = (Arc::clone(self), program.clone());
        let (reply, replied) = Reply::channel(self.dispatcher.router());
        tokio::spawn(waits::scope(async move {
            let mut open = Open::new(None);
            open.stages = true;
            open.transaction.serve([reply.caller()]);
            let (programs, undeclared) = (slice::from_ref(&program), key.into_iter().collect());
            let result = Box::pin(this.run_under_locks(&mut open, programs, undeclared, EVALUATION_TIME)).await;
            this.close(open, || reply.send(result), || drop(turn)).await;
        }));
        let mut outcomes = replied.await?.map_err(error_of)?;
        outcomes.pop().ok_or_else(|| ErrorKind::Internal.error("the evaluation of the command has no outcome"))
    }

    /// Evaluates on the locked `keys`, for as long as that takes. `None` if the locks were lost.
    pub(super) async fn evaluate_staging(
        &self,
        open: &mut Open,
        programs: &[Program],
        keys: Vec<Bytes>,
        pinned_ms: Option<u64>,
    ) -> Attempted<Option<Evaluated>> {
        let heads = self.reader.read_heads(programs, keys.clone(), pinned_ms).await.map_err(Failure::Refused)?;
        let lease = open.transaction.lease(heads.records.iter().flatten().filter_map(first_expiry).min().unwrap_or(0));
        let stop = CancellationToken::new();
        let _stops_thread = stop.clone().drop_guard();
        let mut source = StagingSource {
            node: Arc::clone(&self.node),
            dispatcher: Arc::clone(&self.dispatcher),
            heads: ShardSource::new(Arc::clone(&self.dispatcher), Locks::Held, self.reader.max_bytes()),
            runtime: Handle::current(),
            lease: lease.clone(),
            stop,
            unchecked_bytes: if programs.iter().all(|one| only_deletes(&one.code)) { UNCHECKED_BYTES } else { 0 },
            writing: None,
        };
        let programs = programs.to_vec();
        let evaluation = tokio::task::spawn_blocking(move || {
            let evaluated = heads.evaluate(&programs, &mut source)?;
            source.await_write()?;
            source.heads.finish().map(|()| evaluated)
        });
        let renewals = async {
            loop {
                match lease.renew(&*self.dispatcher, keys.clone(), Vec::new()).await {
                    Ok(false) => break locks_lost(),
                    Err(error) if !is_overload(&error) => break error,
                    Ok(true) | Err(_) => {}
                }
                sleep(RENEWAL_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            evaluated = waits::during(Stage::Other, evaluation) => evaluated.unwrap_or_else(|error| {
                Err(ErrorKind::Internal.error(format!("cannot evaluate the command: {error}")).with_source(error))
            }),
            error = renewals => Err(error),
        };
        match result {
            Ok(evaluated) => Ok(Some(evaluated)),
            Err(error) if error.kind() == ErrorKind::Aborted => Ok(None),
            Err(error) => Err(Failure::Refused(error)),
        }
    }
}

async fn take_turn(turns: Arc<Semaphore>) -> Result<OwnedSemaphorePermit> {
    let busy = "this node is busy with other large rewrites; nothing was written, retry later";
    let turn = timeout(TURN_TIMEOUT, turns.acquire_owned()).await.ok().and_then(std::result::Result::ok);
    turn.ok_or_else(|| ErrorKind::Overloaded.error(busy).without_effect())
}

/// When a record or one of its fields expires.
fn first_expiry(record: &DetailedRecord) -> Option<u64> {
    let fields = Deadlines::of_head(&record.value).filter(|_| record.r#type() == RecordType::Collection);
    fields
        .map(|fields| fields.earliest_ms)
        .into_iter()
        .chain((record.expires_at_ms != 0).then_some(record.expires_at_ms))
        .min()
}

fn locks_lost() -> KvError {
    ErrorKind::Aborted.error("the transaction has lost its locks")
}

fn is_overload(error: &KvError) -> bool {
    error.kind() == ErrorKind::Overloaded
}

/// Reads and stages for an evaluation of any length. It keeps no elements, and writes one batch while the next is built.
struct StagingSource {
    node: Arc<dyn Node>,
    dispatcher: Arc<Dispatcher>,
    /// Reads the undeclared keys, and holds their memory.
    heads: ShardSource,
    runtime: Handle,
    lease: Lease,
    stop: CancellationToken,
    /// What is left of [`UNCHECKED_BYTES`].
    unchecked_bytes: usize,
    /// The batch in flight, with the key prefix of its generation.
    writing: Option<(Bytes, JoinHandle<Result<bool>>)>,
}

impl StagingSource {
    fn await_write(&mut self) -> Result<()> {
        let Some((_, write)) = self.writing.take() else { return Ok(()) };
        let failed =
            |error| ErrorKind::Internal.error(format!("cannot stage the elements: {error}")).with_source(error);
        if self.runtime.block_on(write).map_err(failed)?? { Ok(()) } else { Err(locks_lost()) }
    }

    /// Reads elements from `key` on, with all that were staged.
    fn read<T>(&mut self, key: &[u8], read: impl Fn(&mut ShardSource) -> Result<T>) -> Result<T> {
        if self.writing.as_ref().is_some_and(|(generation, _)| key.starts_with(generation)) {
            self.await_write()?;
        }
        let mut delays = backon::BackoffBuilder::build(OVERLOAD_BACKOFF);
        while !self.stop.is_cancelled() {
            let result = read(&mut ShardSource::new(Arc::clone(&self.dispatcher), Locks::Held, 0));
            match delays.next().filter(|_| result.as_ref().is_err_and(is_overload)) {
                Some(delay) => std::thread::sleep(delay),
                None => return result,
            }
        }
        Err(locks_lost())
    }
}

impl Source for StagingSource {
    type Error = KvError;

    fn head(&mut self, key: &Bytes) -> Result<Option<DetailedRecord>> {
        self.heads.head(key)
    }

    fn element(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>> {
        self.read(key, |source| source.element(key))
    }

    fn elements(&mut self, keys: &[Bytes]) -> Result<Vec<Option<DetailedRecord>>> {
        self.await_write()?;
        self.read(&[], |source| source.elements(keys))
    }

    fn scan(&mut self, start: &[u8], end: &[u8], reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>> {
        self.read(start, |source| source.scan(start, end, reverse, limit))
    }

    fn shard_end(&self, key: &[u8]) -> Option<Bytes> {
        self.heads.shard_end(key)
    }

    fn clock(&mut self, key: &[u8]) -> Result<Option<u64>> {
        self.heads.clock(key)
    }

    fn note_deadline(&mut self, at_ms: u64) {
        self.heads.note_deadline(at_ms);
    }

    /// It must differ from run to run, or the records of a discarded run would join those of the next.
    fn new_generation(&self) -> Option<u64> {
        Some(self.node.new_session_id())
    }

    fn stage(&mut self, elements: Vec<(Bytes, Bytes)>) -> Result<()> {
        self.await_write()?;
        let Some((first, _)) = elements.first() else { return Ok(()) };
        let (head, generation) = head_of(first)
            .zip(generation_prefix(first))
            .map(|(head, generation)| (first.slice_ref(head), first.slice_ref(generation)))
            .ok_or_else(|| ErrorKind::Internal.error("a program has staged a record that is no element"))?;
        let bytes: usize = elements.iter().map(|(key, value)| key.len() + value.len()).sum();
        let frees_space = bytes <= self.unchecked_bytes;
        self.unchecked_bytes = self.unchecked_bytes.saturating_sub(bytes);
        let change =
            |(key, value)| Change { r#type: RecordType::Element.into(), frees_space, ..plain(key, Some(value)) };
        let changes: Vec<_> = elements.into_iter().map(change).collect();
        let (lease, dispatcher) = (self.lease.clone(), Arc::clone(&self.dispatcher));
        let write = self.runtime.spawn(async move {
            let renew = || lease.renew(&*dispatcher, vec![head.clone()], changes.clone());
            renew.retry(OVERLOAD_BACKOFF).when(is_overload).await
        });
        self.writing = Some((generation, write));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_program_that_gets_no_turn_is_refused_without_effect() {
        let turns = Arc::new(Semaphore::new(1));
        let running = take_turn(Arc::clone(&turns)).await.unwrap();
        let refusal = take_turn(Arc::clone(&turns)).await.unwrap_err();
        assert!(is_overload(&refusal) && refusal.had_no_effect());
        drop(running);
        assert_eq!(take_turn(turns).await.unwrap().num_permits(), 1);
    }
}
