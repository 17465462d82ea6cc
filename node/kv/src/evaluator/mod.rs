//! Has a leader's write applied.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RecordType};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;
use thermocline_shard::command::Write;
use thermocline_shard::host::{Resident, WriteError};
use thermocline_shard::operation::{Kind, Operation, Outcome, Update};
use thermocline_shard::program;
use thermocline_structures::{elements_end, elements_start};
use tokio::time::Instant;

use crate::{KvError, Reader};

/// Why a write has no outcome.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EvaluationError {
    /// Nothing was proposed.
    #[error("cannot read the records that the write depends on")]
    Read(#[from] KvError),
    #[error("cannot replicate the write")]
    Propose(#[from] WriteError),
}

/// What the apply of a write reads.
enum Reads {
    Keys(Vec<Bytes>),
    Program(wire::Program),
}

impl Reads {
    fn of(kind: &Kind) -> Self {
        let conditions =
            |update: &Update| update.conditions.iter().map(|one: &v1::Condition| one.key.clone()).collect();
        Self::Keys(match kind {
            Kind::Program(program) => return Self::Program(program.clone()),
            Kind::Update(update) => conditions(update),
            Kind::Prepare(prepare) => prepare.update.as_ref().map(conditions).unwrap_or_default(),
            Kind::SetExpiry(set) => vec![set.key.clone()],
            Kind::Reclaim(list) | Kind::Archive(list) | Kind::Recall(list) => {
                list.records.iter().map(|record| record.key.clone()).collect()
            }
            Kind::DeleteRange(_)
            | Kind::Tick(_)
            | Kind::Commit(_)
            | Kind::Abort(_)
            | Kind::Reject(_)
            | Kind::Finish(_)
            | Kind::Forget(_) => Vec::new(),
        })
    }

    fn attempt(&self, engine: &Engine, shard: &KeyRange, now_ms: u64) -> Result<(), EngineError> {
        let program = match self {
            Self::Keys(keys) => return keys.iter().try_for_each(|key| engine.peek(key).map(drop)),
            Self::Program(program) => program,
        };
        program::run(program, shard, now_ms, &engine.snapshot()?)?;
        // Which elements it reads depends on the entries before it, so a collection that has lost some takes no writes.
        for lost in engine.lost_ranges() {
            for key in &program.keys {
                let elements = KeyRange::new(elements_start(key), elements_end(key));
                if elements.is_some_and(|elements| elements.overlaps(&lost.range))
                    && engine
                        .peek(key)?
                        .is_some_and(|head| head.value.attributes().record_type == RecordType::Collection)
                {
                    return Err(lost.error_at(key));
                }
            }
        }
        Ok(())
    }
}

pub(crate) struct Evaluator {
    reader: Reader,
}

impl Evaluator {
    pub(crate) const fn new(reader: Reader) -> Self {
        Self { reader }
    }

    pub(crate) async fn execute(
        &self,
        resident: &Arc<Resident<Engine>>,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Outcome, EvaluationError> {
        if let Some(kind) = operation.kind.as_ref().filter(|_| resident.replica().damage().screens_writes()) {
            Box::pin(self.screen(resident, Reads::of(kind), deadline)).await?;
        }
        // A plain write needs no feature, and does not start the shard's clock.
        if resident.ledger().clock_ms() == 0
            && let Some(write) = Write::of_plain(&operation)
        {
            drop(operation);
            return Ok(thermocline_shard::damage::outcome_of(&resident.write(write).await?));
        }
        Ok(resident.execute(operation).await?)
    }

    /// Refuses a write whose apply would fail to read a record, before it is in the log.
    async fn screen(&self, resident: &Resident<Engine>, reads: Reads, deadline: Instant) -> Result<(), KvError> {
        let Some(descriptor) = resident.descriptor() else { return Ok(()) };
        if matches!(&reads, Reads::Keys(keys) if keys.is_empty()) {
            return Ok(());
        }
        let (engine, now_ms) = (self.reader.engine().clone(), resident.ledger().clock_ms());
        let attempt = move || reads.attempt(&engine, &descriptor.range, now_ms);
        match self.reader.pool().run(0, Some(deadline), attempt).await? {
            Err(error @ EngineError::Corrupt { .. }) => Err(error.into()),
            // Apply judges everything else.
            _ => Ok(()),
        }
    }
}
