//! Requests that meet data which the local replica cannot read.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RecordType};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;
use thermocline_shard::host::Resident;
use thermocline_shard::operation::{Kind, Update};
use thermocline_shard::program;
use thermocline_structures::{elements_end, elements_start};
use tonic::Status;

use super::ShardPlane;
use super::attempts::Attempts;
use crate::service::status;

/// What the apply of a write reads.
pub(super) enum Reads {
    Keys(Vec<Bytes>),
    Program(wire::Program),
}

impl Reads {
    pub(super) fn of(kind: &Kind) -> Self {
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

impl ShardPlane {
    /// Turns a failed read of the local replica into a refusal that is retried, if an intact replica can take over.
    pub(super) fn unless_readable_elsewhere(&self, status: Status, key: &[u8]) -> Status {
        let resident = status::is_unreadable(&status).then(|| self.cluster.host.owner(key)).flatten();
        if !resident.is_some_and(|resident| self.cluster.fails_over(&resident, &status)) {
            return status;
        }
        let message = format!("the shard is failing over to an intact replica; try again: {}", status.message());
        self.misrouted(Status::unavailable(message), key)
    }

    /// Refuses a write whose apply would fail to read a record, before it is in the log.
    pub(super) async fn screen(
        &self,
        attempts: &Attempts<'_>,
        resident: &Arc<Resident<Engine>>,
        reads: impl FnOnce() -> Reads,
    ) -> Result<(), Status> {
        if !resident.replica().damage().screens_writes() || !resident.replica().leads() {
            return Ok(());
        }
        let (reads, Some(descriptor)) = (reads(), resident.descriptor()) else { return Ok(()) };
        if matches!(&reads, Reads::Keys(keys) if keys.is_empty()) {
            return Ok(());
        }
        let (engine, now_ms) = (self.local.engine.clone(), resident.ledger().clock_ms());
        let attempt = move || reads.attempt(&engine, &descriptor.range, now_ms);
        let attempted = Box::pin(self.local.requests.run(0, attempts.deadline, attempt)).await;
        match attempted.map_err(|error| status::of_admission(&error))? {
            Err(error @ EngineError::Corrupt { .. }) => {
                Err(self.unless_readable_elsewhere(status::of_engine(&error), attempts.keys.start()))
            }
            // Apply judges everything else.
            _ => Ok(()),
        }
    }
}
