//! The writes that wait to be sent. A key has at most one: a later write replaces its value and keeps its base.

use super::{Sql, records, unsigned};
use crate::Lookup;
use crate::error::Result;

pub(crate) type WriteId = i64;

#[derive(Debug)]
pub(crate) struct QueuedWrite {
    pub(crate) id: WriteId,
    pub(crate) key: Vec<u8>,
    pub(crate) base_version: u64,
    pub(crate) base: Lookup,
    pub(crate) value: Option<Vec<u8>>,
}

pub(crate) fn push(sql: Sql<'_>, key: &[u8], value: Option<&[u8]>, now_ms: u64) -> Result<()> {
    if sql.execute("UPDATE writes SET value = ? WHERE key = ? AND stage = 0", (value, key))? > 0 {
        return Ok(());
    }
    // The successor of a write in flight shares its base, until that write is confirmed.
    let successor = "INSERT INTO writes (key, stage, version, base, value)
                     SELECT key, 0, version, iif(stage = 2, value, base), ? FROM writes WHERE key = ?
                     ORDER BY stage LIMIT 1";
    if sql.execute(successor, (value, key))? > 0 {
        return Ok(());
    }
    let (version, base) = records::get(sql, key, now_ms)?;
    let insert = "INSERT INTO writes (key, stage, version, base, value) VALUES (?, 0, ?, ?, ?)";
    sql.execute(insert, (key, version.cast_signed(), base.into_value(), value)).map(drop)
}

pub(crate) fn get(sql: Sql<'_>, id: WriteId) -> Result<Option<QueuedWrite>> {
    sql.first("SELECT id, key, version, base, value FROM writes WHERE id = ? AND stage = 0", (id,), |row| {
        let base_version = unsigned(row, 2)?;
        let missing = if base_version == 0 { Lookup::Absent } else { Lookup::Evicted };
        let base = row.get::<_, Option<_>>(3)?.map_or(missing, Lookup::Value);
        Ok(QueuedWrite { id: row.get(0)?, key: row.get(1)?, base_version, base, value: row.get(4)? })
    })
}

/// The id and size in bytes of each write, oldest first.
pub(crate) fn sizes(sql: Sql<'_>) -> Result<Vec<(WriteId, u64)>> {
    let query = "SELECT id, length(key) + ifnull(length(value), 0) FROM writes WHERE stage = 0 ORDER BY id";
    sql.all(query, (), |row| Ok((row.get(0)?, unsigned(row, 1)?)))
}

/// Includes the writes in flight.
pub(crate) fn length(sql: Sql<'_>) -> Result<u64> {
    sql.count("SELECT count(DISTINCT key) FROM writes WHERE stage < 2")
}

/// Returns false, and keeps the write, if the application has changed it since it was read.
pub(crate) fn remove(sql: Sql<'_>, write: &QueuedWrite) -> Result<bool> {
    Ok(sql.execute("DELETE FROM writes WHERE id = ? AND value IS ?", (write.id, &write.value))? > 0)
}

/// Gives a write a new base and value. Returns false if the application has changed it since it was read.
pub(crate) fn rebase(
    sql: Sql<'_>,
    write: &QueuedWrite,
    version: u64,
    base: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<bool> {
    let update = "UPDATE writes SET version = ?, base = ?, value = ? WHERE id = ? AND value IS ?";
    Ok(sql.execute(update, (version.cast_signed(), base, value, write.id, &write.value))? > 0)
}
