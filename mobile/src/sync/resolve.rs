//! Applies the conflict policy to one queued write.

use super::Context;
use crate::database::conflicts;
use crate::database::queue::{self, WriteId};
use crate::error::{Error, Result};
use crate::transport::Operation;
use crate::{CallbackError, Conflict, Lookup, Outcome, SyncReport};

/// Compares the write with the cluster's current record. Returns whether the write is still queued.
pub(super) fn resolve(context: Context<'_>, id: WriteId, report: &mut SyncReport) -> Result<bool> {
    let Some(write) = context.database.read(|sql| queue::get(sql, id))? else { return Ok(false) };
    let record = context.transport.get(Operation::Conflict, context.prefix.absolute(&write.key));
    let record = record.map_err(Error::of_call("read a conflicting record"))?;
    let (version, server): (_, Option<Vec<u8>>) =
        record.map_or((0, None), |record| (record.version, Some(record.value.into())));
    if version == write.base_version {
        return Ok(true);
    }
    // A restore, a new expiry or a rewrite changes the version, but leaves nothing for the write to conflict with.
    if matches!((&write.base, &server), (Lookup::Value(base), Some(server)) if base == server) {
        context.database.write(|sql| queue::rebase(sql, &write, version, server.as_deref(), write.value.as_deref()))?;
        return Ok(true);
    }
    let conflict = Conflict { key: write.key.clone(), base: write.base.clone(), local: write.value.clone(), server };
    let (outcome, value) =
        decide(context, &conflict).map_err(|source| Error::Callback { key: write.key.clone(), source })?;
    context.database.write(|sql| {
        let needs_write = value != conflict.server;
        let resolved = if needs_write {
            queue::rebase(sql, &write, version, conflict.server.as_deref(), value.as_deref())?
        } else {
            queue::remove(sql, &write)?
        };
        if resolved {
            conflicts::log_resolution(sql, &conflict, outcome)?;
            report.conflicts += 1;
        }
        Ok(needs_write || !resolved)
    })
}

fn decide(context: Context<'_>, conflict: &Conflict) -> Result<(Outcome, Option<Vec<u8>>), CallbackError> {
    let (outcome, value) = context.policy.resolve(conflict)?;
    context.prefix.check_write(&conflict.key, value.as_deref())?;
    Ok((outcome, value))
}
