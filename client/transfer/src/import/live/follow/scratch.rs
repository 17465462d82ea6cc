//! A temporary SQLite database, for state that grows with the source. Its file is unlinked, so a kill leaves nothing behind.

use rusqlite::{Connection, Params, Row, types::FromSql};

use super::error::Result;

const CACHE_KIB: usize = 32 << 10;
const CACHED_STATEMENTS: usize = 32;

pub(super) struct Scratch(Connection);

impl Scratch {
    pub(super) fn new(schema: &str) -> Result<Self> {
        let connection = Connection::open("")?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        connection.pragma_update(None, "journal_mode", "OFF")?;
        // The transaction never commits, so a page is written only when the cache evicts it.
        connection.execute_batch(&format!("PRAGMA cache_size = -{CACHE_KIB}; {schema}; BEGIN"))?;
        Ok(Self(connection))
    }

    /// Returns whether any row has changed.
    pub(super) fn change(&mut self, sql: &str, params: impl Params) -> Result<bool> {
        Ok(self.0.prepare_cached(sql)?.execute(params)? > 0)
    }

    /// The result of a query that always yields one value.
    pub(super) fn value<T: FromSql>(&self, sql: &str, params: impl Params) -> Result<T> {
        Ok(self.0.prepare_cached(sql)?.query_row(params, |row| row.get(0))?)
    }

    pub(super) fn rows<T>(
        &self,
        sql: &str,
        params: impl Params,
        parse: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>> {
        Ok(self.0.prepare_cached(sql)?.query_map(params, parse)?.collect::<rusqlite::Result<_>>()?)
    }
}
