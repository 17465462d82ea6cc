//! Evicts synced values, least recently used first.

use super::Sql;
use crate::error::Result;

pub(crate) fn used_bytes(sql: Sql<'_>) -> Result<u64> {
    sql.count("SELECT bytes FROM usage")
}

pub(super) fn touch(sql: Sql<'_>, key: &[u8]) -> Result<()> {
    let touch = "UPDATE records SET used = (SELECT ifnull(max(used), 0) + 1 FROM records WHERE length(value) > 0)
                 WHERE key = ?";
    sql.execute(touch, (key,)).map(drop)
}

/// Returns whether the store fits. The base values of queued writes are evicted last, because merges need them.
pub(crate) fn shrink_to(sql: Sql<'_>, max_bytes: u64) -> Result<bool> {
    let record = "UPDATE records SET value = NULL
                  WHERE rowid = (SELECT rowid FROM records WHERE length(value) > 0 ORDER BY used LIMIT 1)";
    let base = "UPDATE writes SET base = NULL
                WHERE id = (SELECT id FROM writes WHERE length(base) > 0 ORDER BY id DESC LIMIT 1)";
    while used_bytes(sql)? > max_bytes {
        if sql.execute(record, ())? == 0 && sql.execute(base, ())? == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
