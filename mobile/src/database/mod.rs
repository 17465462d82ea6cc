//! The SQLite database. `schema.sql` describes its tables.
//!
//! SQLite's integers are signed, so versions and times are stored with the same bits as `i64`.

pub(crate) mod batch;
pub(crate) mod conflicts;
pub(crate) mod eviction;
pub(crate) mod open;
pub(crate) mod queue;
pub(crate) mod reads;
pub(crate) mod records;

use std::collections::VecDeque;

use parking_lot::Mutex;
use rusqlite::types::FromSql;
use rusqlite::{Connection, OptionalExtension, Params, Row};

use crate::error::Result;

const MAX_RECENT_READS: usize = 256;

/// Serializes access to the connection, and enforces the size cap at each commit.
pub(crate) struct Database {
    pub(crate) connection: Mutex<Connection>,
    pub(crate) max_bytes: u64,
    /// The next transaction records these uses, so that a read needs no fsync.
    recent_reads: Mutex<VecDeque<Vec<u8>>>,
}

impl Database {
    pub(crate) fn new(connection: Connection, max_bytes: u64) -> Self {
        Self { connection: Mutex::new(connection), max_bytes, recent_reads: Mutex::default() }
    }

    pub(crate) fn read<T>(&self, query: impl FnOnce(Sql<'_>) -> Result<T>) -> Result<T> {
        query(Sql(&self.connection.lock()))
    }

    /// Runs `change` in one durable transaction.
    pub(crate) fn write<T>(&self, change: impl FnOnce(Sql<'_>) -> Result<T>) -> Result<T> {
        let mut connection = self.connection.lock();
        let transaction = connection.transaction()?;
        let sql = Sql(&transaction);
        self.recent_reads.lock().drain(..).try_for_each(|key| eviction::touch(sql, &key))?;
        let result = change(sql)?;
        eviction::shrink_to(sql, self.max_bytes)?;
        transaction.commit()?;
        Ok(result)
    }

    pub(crate) fn note_read(&self, key: &[u8]) {
        let mut recent = self.recent_reads.lock();
        recent.retain(|other| other != key);
        if recent.len() == MAX_RECENT_READS {
            recent.pop_front();
        }
        recent.push_back(key.to_vec());
    }
}

/// Runs cached statements.
#[derive(Clone, Copy)]
pub(crate) struct Sql<'a>(&'a Connection);

impl Sql<'_> {
    /// Returns the number of changed rows.
    fn execute(self, statement: &str, params: impl Params) -> Result<u64> {
        Ok(self.0.prepare_cached(statement)?.execute(params)? as u64)
    }

    fn scalar<T: FromSql>(self, query: &str) -> Result<T> {
        Ok(self.0.prepare_cached(query)?.query_row((), |row| row.get(0))?)
    }

    fn count(self, query: &str) -> Result<u64> {
        self.scalar(query).map(i64::cast_unsigned)
    }

    fn first<T>(self, query: &str, params: impl Params, parse: Parse<T>) -> Result<Option<T>> {
        Ok(self.0.prepare_cached(query)?.query_row(params, parse).optional()?)
    }

    fn all<T>(self, query: &str, params: impl Params, parse: Parse<T>) -> Result<Vec<T>> {
        Ok(self.0.prepare_cached(query)?.query_map(params, parse)?.collect::<Result<_, _>>()?)
    }
}

type Parse<T> = fn(&Row<'_>) -> rusqlite::Result<T>;

fn unsigned(row: &Row<'_>, column: usize) -> rusqlite::Result<u64> {
    row.get(column).map(i64::cast_unsigned)
}
