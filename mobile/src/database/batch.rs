//! The batch in flight. It is stored before it is sent, and stays until its outcome is known.

use super::queue::{self, QueuedWrite, WriteId};
use super::{Sql, unsigned};
use crate::Outcome;
use crate::error::Result;

#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) id: String,
    /// The cluster applies the batch only while the device's marker has this version.
    pub(crate) marker_version: u64,
}

pub(crate) fn in_flight(sql: Sql<'_>) -> Result<Option<Batch>> {
    let query = "SELECT id, marker_version FROM batch";
    sql.first(query, (), |row| Ok(Batch { id: row.get(0)?, marker_version: unsigned(row, 1)? }))
}

/// Moves writes from the queue into the batch, and returns them.
pub(crate) fn start(sql: Sql<'_>, batch: &Batch, ids: &[WriteId]) -> Result<Vec<QueuedWrite>> {
    sql.execute("INSERT INTO batch VALUES (?, ?)", (&batch.id, batch.marker_version.cast_signed()))?;
    let mut writes = Vec::new();
    for &id in ids {
        writes.extend(queue::get(sql, id)?);
        sql.execute("UPDATE writes SET stage = 1 WHERE id = ? AND stage = 0", (id,))?;
    }
    Ok(writes)
}

/// Ends a batch that the cluster applied at `version`. Returns the number of its writes.
pub(crate) fn confirm(sql: Sql<'_>, version: u64) -> Result<u64> {
    let version = version.cast_signed();
    for (id, key) in members(sql)? {
        let rebase_successor = "UPDATE writes
                                SET (version, base) = (SELECT iif(value IS NULL, 0, ?), value FROM writes WHERE id = ?)
                                WHERE key = ? AND stage = 0";
        sql.execute(rebase_successor, (version, id, &key))?;
        sql.execute("DELETE FROM writes WHERE key = ? AND stage = 2", (&key,))?;
    }
    sql.execute("DELETE FROM batch", ())?;
    let apply = "UPDATE writes SET stage = 2, version = iif(value IS NULL, 0, ?), base = NULL WHERE stage = 1";
    sql.execute(apply, (version,))
}

/// Ends a batch that the cluster will never apply. Its writes keep their ids, and take the values of their successors.
pub(crate) fn requeue(sql: Sql<'_>) -> Result<()> {
    for (id, key) in members(sql)? {
        let successor = "SELECT value FROM writes WHERE key = ? AND stage = 0";
        if let Some(value) = sql.first(successor, (&key,), |row| row.get::<_, Option<Vec<u8>>>(0))? {
            sql.execute("DELETE FROM writes WHERE key = ? AND stage = 0", (&key,))?;
            sql.execute("UPDATE writes SET value = ? WHERE id = ?", (value, id))?;
        }
    }
    sql.execute("DELETE FROM batch", ())?;
    sql.execute("UPDATE writes SET stage = 0 WHERE stage = 1", ()).map(drop)
}

/// Ends a batch whose outcome cannot be known. Moves its writes to the conflict log, and returns their number.
pub(crate) fn abandon(sql: Sql<'_>) -> Result<u64> {
    let log = "INSERT INTO conflicts (key, outcome, local) SELECT key, ?, value FROM writes WHERE stage = 1";
    sql.execute(log, (Outcome::Unconfirmed.name(),))?;
    sql.execute("DELETE FROM batch", ())?;
    sql.execute("DELETE FROM writes WHERE stage = 1", ())
}

fn members(sql: Sql<'_>) -> Result<Vec<(WriteId, Vec<u8>)>> {
    sql.all("SELECT id, key FROM writes WHERE stage = 1", (), |row| row.try_into())
}
