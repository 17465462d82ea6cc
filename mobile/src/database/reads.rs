//! The application's view: local writes on top of the cluster's records.

use super::{Sql, eviction, queue, records};
use crate::error::Result;
use crate::{Lookup, Statistics};

pub(crate) fn get(sql: Sql<'_>, key: &[u8], now_ms: u64) -> Result<Lookup> {
    let query = "SELECT value FROM writes WHERE key = ? ORDER BY stage LIMIT 1";
    match sql.first(query, (key,), |row| row.get::<_, Option<Vec<u8>>>(0))? {
        Some(value) => Ok(value.into()),
        None => Ok(records::get(sql, key, now_ms)?.1),
    }
}

pub(crate) fn scan(
    sql: Sql<'_>,
    prefix: &[u8],
    start: &[u8],
    limit: usize,
    now_ms: u64,
) -> Result<Vec<(Vec<u8>, Lookup)>> {
    let query = "SELECT key FROM records WHERE key >= ?1 UNION SELECT key FROM writes WHERE key >= ?1 ORDER BY key";
    let mut keys = sql.0.prepare_cached(query)?;
    let mut found = Vec::new();
    for key in keys.query_map((start.max(prefix),), |row| row.get::<_, Vec<u8>>(0))? {
        let key = key?;
        if found.len() == limit || !key.starts_with(prefix) {
            break;
        }
        match get(sql, &key, now_ms)? {
            Lookup::Absent => {}
            state => found.push((key, state)),
        }
    }
    Ok(found)
}

pub(crate) fn statistics(sql: Sql<'_>) -> Result<Statistics> {
    Ok(Statistics {
        synced_keys: sql.count("SELECT count(*) FROM records")?,
        evicted_keys: sql.count("SELECT count(*) FROM records WHERE value IS NULL")?,
        queued: queue::length(sql)?,
        conflicts: sql.count("SELECT count(*) FROM conflicts")?,
        bytes: eviction::used_bytes(sql)?,
        synced_at_ms: sql.scalar::<Option<i64>>("SELECT synced_at_ms FROM device")?.map(i64::cast_unsigned),
    })
}
