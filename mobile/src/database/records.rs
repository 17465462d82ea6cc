//! The local copy of the cluster's records, and its position in the change feed.

use super::{Sql, eviction, unsigned};
use crate::Lookup;
use crate::error::Result;

/// Returns the record's version and value. An expired record is absent.
pub(crate) fn get(sql: Sql<'_>, key: &[u8], now_ms: u64) -> Result<(u64, Lookup)> {
    let query = "SELECT version, value FROM records WHERE key = ? AND expires_at_ms NOT BETWEEN 1 AND ?";
    let found = sql.first(query, (key, now_ms.cast_signed()), |row| {
        Ok((unsigned(row, 0)?, row.get::<_, Option<_>>(1)?.map_or(Lookup::Evicted, Lookup::Value)))
    })?;
    Ok(found.unwrap_or((0, Lookup::Absent)))
}

pub(crate) fn put(sql: Sql<'_>, key: &[u8], value: &[u8], version: u64, expires_at_ms: u64) -> Result<()> {
    let upsert = "INSERT INTO records (key, version, expires_at_ms, value) VALUES (?1, ?2, ?3, ?4)
                  ON CONFLICT (key) DO UPDATE SET version = ?2, expires_at_ms = ?3, value = ?4";
    sql.execute(upsert, (key, version.cast_signed(), expires_at_ms.cast_signed(), value))?;
    let own_write = "DELETE FROM writes WHERE key = ? AND stage = 2 AND version = ?";
    if sql.execute(own_write, (key, version.cast_signed()))? > 0 {
        eviction::touch(sql, key)?;
    }
    Ok(())
}

pub(crate) fn delete_range(sql: Sql<'_>, start: &[u8], end: &[u8]) -> Result<()> {
    sql.execute("DELETE FROM records WHERE key >= ? AND key < ?", (start, end)).map(drop)
}

/// Restores an evicted value. A newer version is left to the feed.
pub(crate) fn refill(sql: Sql<'_>, key: &[u8], value: &[u8], version: u64) -> Result<()> {
    sql.execute("UPDATE records SET value = ? WHERE key = ? AND version = ?", (value, key, version.cast_signed()))?;
    eviction::touch(sql, key)
}

pub(crate) fn resume_token(sql: Sql<'_>) -> Result<Vec<u8>> {
    sql.scalar("SELECT resume_token FROM device")
}

pub(crate) fn set_resume_token(sql: Sql<'_>, token: &[u8]) -> Result<()> {
    sql.execute("UPDATE device SET resume_token = ?", (token,)).map(drop)
}

/// Records that the feed has delivered all applied writes, or the changes that replaced them.
pub(crate) fn set_caught_up(sql: Sql<'_>, as_of_ms: u64) -> Result<()> {
    sql.execute("DELETE FROM writes WHERE stage = 2", ())?;
    sql.execute("UPDATE device SET synced_at_ms = ?", (as_of_ms.cast_signed(),)).map(drop)
}
