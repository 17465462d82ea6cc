//! Keeps an unevaluated write out of the log if its apply would meet an unreadable record and halt the replica.

use thermocline_engine::{Engine, EngineError, KeyRange, RecordType};
use thermocline_shard::host::Resident;
use thermocline_shard::operation::Kind;
use thermocline_shard::{evaluation, program};
use thermocline_structures::{elements_end, elements_start};
use tokio::time::Instant;

use crate::{Reader, Result};

pub(super) async fn screen(reader: &Reader, resident: &Resident<Engine>, kind: &Kind, deadline: Instant) -> Result<()> {
    if !resident.replica().damage().screens_writes() || !evaluation::reads(kind) {
        return Ok(());
    }
    let Some(descriptor) = resident.descriptor() else { return Ok(()) };
    let (engine, kind, now_ms) = (reader.engine().clone(), kind.clone(), resident.ledger().clock_ms());
    match reader.pool().run(0, Some(deadline), move || attempt(&engine, &kind, &descriptor.range, now_ms)).await? {
        Err(error @ EngineError::Corrupt { .. }) => Err(error.into()),
        // Apply decides everything else.
        _ => Ok(()),
    }
}

fn attempt(engine: &Engine, kind: &Kind, shard: &KeyRange, now_ms: u64) -> Result<(), EngineError> {
    let Kind::Program(program) = kind else {
        return evaluation::read_keys(kind).iter().try_for_each(|key| engine.peek(key).map(drop));
    };
    program::run(program, shard, now_ms, &engine.snapshot()?)?;
    // Which elements it reads depends on the entries before it, so a collection that has lost some takes no writes.
    for lost in engine.lost_ranges() {
        for key in &program.keys {
            let elements = KeyRange::new(elements_start(key), elements_end(key));
            if elements.is_some_and(|elements| elements.overlaps(&lost.range))
                && engine.peek(key)?.is_some_and(|head| head.value.attributes().record_type == RecordType::Collection)
            {
                return Err(lost.error_at(key));
            }
        }
    }
    Ok(())
}
