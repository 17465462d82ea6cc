//! Admits a write at its shard's leader, and hands it to the evaluator. An entry in the log has to be applied, so memory and space
//! are checked before.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Engine, KeyRange};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{LONGEST_WRITE, UNDER_RESERVE};
use thermocline_shard::ShardId;
use thermocline_shard::host::{Resident, WriteError};
use thermocline_shard::operation::{self, Kind, Obstacle, Operation, Outcome, blocked};

use super::{Replicas, Served};
use crate::byte_bound::HeldBytes;
use crate::evaluator::EvaluationError;
use crate::{Api, Context, ErrorKind, KvError, Result, deadlines, limits, throttle, tick};

/// How often a throttled write checks that its replica still leads.
const LEADERSHIP_POLL: Duration = Duration::from_millis(500);

impl Replicas {
    pub(super) async fn write(
        &self,
        context: &Context,
        keys: &KeyRange,
        operation: &Operation,
    ) -> Result<Served<Outcome>> {
        let (resident, epoch) = match self.router.place(context, keys)? {
            Some((resident, epoch)) if resident.replica().leads() => (resident, epoch),
            other => return Ok(Served::Elsewhere(other.and_then(|(resident, _)| resident.replica().leader_node()))),
        };
        let put_bytes = operation.kind.as_ref().and_then(operation::put_bytes);
        let proposal = Operation { epoch: epoch.0, attempt: context.attempt, ..operation.clone() };
        let served = Box::pin(self.propose(context, &resident, keys.start(), proposal, put_bytes)).await;
        let served = served.map_err(|error| unless_staging(error, &resident, operation))?;
        if matches!(served, Served::Here(_)) && put_bytes.is_some() {
            let count = |keys: &mut dyn Iterator<Item = &[u8]>| self.node.count(resident.shard(), true, context, keys);
            match &operation.kind {
                Some(Kind::Update(update)) => count(&mut update.changes.iter().map(|change| change.key.as_ref())),
                _ => count(&mut std::iter::once(keys.start())),
            }
        }
        Ok(served)
    }

    /// An operation without `put_bytes` frees space or locks, and needs no admission.
    async fn propose(
        &self,
        context: &Context,
        resident: &Arc<Resident<Engine>>,
        key: &[u8],
        mut operation: Operation,
        put_bytes: Option<usize>,
    ) -> Result<Served<Outcome>> {
        if let Some(Kind::Evict(evict)) = &mut operation.kind {
            self.screen_eviction(evict)?;
            if evict.records.is_empty() {
                return Ok(Served::Here(Outcome::Page(wire::Page::default())));
            }
        }
        if let Some(kind) = &mut operation.kind {
            self.localize_watches(kind);
            self.protect_expiries(resident, kind).await?;
        }
        let _held = put_bytes.map(|_| self.admit(resident, &operation)).transpose()?;
        // The cluster's own records are few, and a full cluster needs them to recover.
        if let Some(bytes) = put_bytes.filter(|_| resident.shard() != ShardId::META) {
            if !self.write_gate.try_pass(bytes) {
                Box::pin(self.while_leading(resident, key, self.write_gate.pass(bytes, context.deadline))).await?;
            }
            let engine = self.reader.engine();
            if let Some(delay) = throttle::charge(engine, bytes as u64)? {
                Box::pin(self.while_leading(resident, key, throttle::wait(engine, delay, context.deadline))).await?;
            }
        }
        let yields = operation.kind.as_ref().is_some_and(operation::yields);
        let deadline = context.deadline_within(LONGEST_WRITE);
        let executed = tick::timeout_at(deadline, self.evaluator.execute(resident, operation, deadline)).await;
        let late = "the write did not reach a quorum before the deadline; it may still take effect";
        let error = match executed.map_err(|_| ErrorKind::DeadlineExceeded.error(late))? {
            Ok(outcome) if yields && outcome == blocked(Obstacle::Locked) => return Ok(Served::Here(outcome)),
            Ok(outcome) => return self.unless_blocked(outcome, key).map(Served::Here),
            Err(EvaluationError::Read(error)) => return Err(self.unless_readable_elsewhere(error, key)),
            Err(EvaluationError::Propose(error)) => error,
        };
        match error {
            WriteError::NotLeader { .. } => Ok(Served::Elsewhere(resident.replica().leader_node())),
            WriteError::Busy { .. } if context.api == Api::Kv => Err(ErrorKind::Overloaded.error(error.to_string())),
            WriteError::Busy { .. } => Err(self.router.unavailable(error.to_string(), key)),
            WriteError::Stopped { .. } => Err(ErrorKind::Unavailable.error(error.to_string())),
        }
    }

    /// Removes the keys that this leader would not evict. The sender may have missed reads, or a change of the rules.
    fn screen_eviction(&self, evict: &mut wire::Evict) -> Result<()> {
        let (rules, engine, max_reads) = (self.node.prefixes().load(), self.reader.engine(), evict.max_reads);
        if !rules.has_eviction() {
            return Err(ErrorKind::Precondition.error("key eviction is off on the shard's leader"));
        }
        evict.records.retain(|one| !rules.is_pinned(&one.key) && u32::from(engine.read_count(&one.key)) <= max_reads);
        Ok(())
    }

    /// Keeps a wrong or unknown time from expiring the records of a write early.
    async fn protect_expiries(&self, resident: &Resident<Engine>, kind: &mut Kind) -> Result<()> {
        if !self.node.has_time() && deadlines::sets_expiry(kind) {
            self.node.await_time().await;
        }
        // The shard's clock first: a later reading of it could be ahead of the time.
        let shard_clock_ms = resident.ledger().clock_ms();
        deadlines::rules(self.node.time(), shard_clock_ms).map_or(Ok(()), |rules| deadlines::enforce(&rules, kind))
    }

    /// Refuses a write that this node or a quorum could not store or that a quota forbids, and reserves its memory.
    fn admit(&self, resident: &Resident<Engine>, operation: &Operation) -> Result<HeldBytes> {
        if let Some(kind) = &operation.kind {
            self.node.prefixes().load().admit(kind, || Some(resident.descriptor()?.range))?;
        }
        throttle::has_room(self.reader.engine())?;
        if let Some(reason) = self.node.full_device() {
            return Err(ErrorKind::UnderReserve.error(reason));
        }
        if resident.shard() != ShardId::META && resident.replica().needs_full_follower() {
            return Err(ErrorKind::UnderReserve.error(format!(
                "the shard needs a follower whose device {UNDER_RESERVE}; writes are refused until space is freed"
            )));
        }
        self.hold(operation)
    }

    /// Reserves the memory of a write, and notes the sizes of its values for later reads.
    pub(crate) fn hold(&self, operation: &Operation) -> Result<HeldBytes> {
        let (bytes, mut held) = (limits::memory_of(operation), self.reader.pool().request_bytes());
        limits::fits_memory(bytes, self.node.memory_limit())?;
        self.reader.pool().grow(&mut held, bytes)?;
        if let Some(Kind::Update(update)) = &operation.kind {
            let values = update.changes.iter().filter_map(|change| change.value.as_ref());
            values.for_each(|value| self.reader.pool().value_sizes().saw(value.len()));
        }
        Ok(held)
    }

    /// Waits for room, unless another replica takes over.
    async fn while_leading(
        &self,
        resident: &Resident<Engine>,
        key: &[u8],
        room: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let deposed = async {
            while resident.replica().leads() {
                tokio::time::sleep(LEADERSHIP_POLL).await;
                // Stalled writes do not go on in their order.
                self.router.report_delay().await;
            }
        };
        tokio::select! {
            biased;
            room = room => room,
            () = deposed => Err(self.router.unavailable("this node no longer leads the shard", key)),
        }
    }

    /// Turns the outcomes that call for another attempt into refusals.
    fn unless_blocked(&self, outcome: Outcome, key: &[u8]) -> Result<Outcome> {
        let is = |obstacle| outcome == blocked(obstacle);
        if is(Obstacle::OutOfRange) || matches!(outcome, Outcome::WrongEpoch(_)) {
            Err(self.router.changed(key))
        } else if is(Obstacle::Frozen) || is(Obstacle::Locked) {
            Err(self.router.frozen(key))
        } else if is(Obstacle::Invalid) {
            Err(ErrorKind::Invalid.error("a key is empty or over 4 KiB, or a value is over 8 MiB; nothing was written"))
        } else {
            Ok(outcome)
        }
    }
}

/// Staging can outlast the retries of a locked key. Callers retry an overload for longer, and its message names the cause.
fn unless_staging(error: KvError, resident: &Resident<Engine>, operation: &Operation) -> KvError {
    if error.had_no_effect() && operation.kind.as_ref().is_some_and(|kind| resident.ledger().waits_for_staging(kind)) {
        return ErrorKind::Overloaded
            .error("a long command is rewriting one of the keys; nothing was written, retry later");
    }
    error
}
