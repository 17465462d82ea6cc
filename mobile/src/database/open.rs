//! Creates or validates the database file.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, TransactionBehavior};

use super::Sql;
use crate::error::{Error, Result};

const APPLICATION_ID: i32 = i32::from_be_bytes(*b"Thm4");
const FORMAT: i32 = 1;

/// Opens the file, and locks it for as long as the connection lives. A new file gets the id `device`.
pub(crate) fn open(path: &Path, prefix: &[u8], device: &str) -> Result<Connection> {
    try_open(path, prefix, device).map_err(|error| match &error {
        Error::Database(source) => match source.sqlite_error_code() {
            Some(ErrorCode::DatabaseBusy) => unusable(path, "the store is already open"),
            Some(ErrorCode::NotADatabase) => unusable(path, "the file is not a SQLite database"),
            _ => error,
        },
        _ => error,
    })
}

fn try_open(path: &Path, prefix: &[u8], device: &str) -> Result<Connection> {
    if path.as_os_str().is_empty() {
        // SQLite would open a temporary database, and delete the queue with it.
        return Err(unusable(path, "the path is empty"));
    }
    let mut connection = Connection::open(path)?;
    connection.busy_timeout(Duration::ZERO)?;
    connection.set_prepared_statement_cache_capacity(64);
    connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    // On Apple's systems, fsync alone does not flush the device's cache.
    connection.pragma_update(None, "fullfsync", true)?;

    let transaction = connection.transaction_with_behavior(TransactionBehavior::Exclusive)?;
    let sql = Sql(&transaction);
    if sql.count("SELECT count(*) FROM sqlite_schema")? == 0 {
        transaction.execute_batch(include_str!("schema.sql"))?;
        transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
        transaction.pragma_update(None, "user_version", FORMAT)?;
        sql.execute("INSERT INTO device (id, prefix) VALUES (?, ?)", (device, prefix))?;
    }
    validate(sql, path, prefix)?;
    transaction.commit()?;

    // The journal mode is persistent, so it is set only once the file is known to be ours.
    connection.pragma_update(None, "journal_mode", "WAL")?;
    connection.pragma_update(None, "journal_size_limit", 4 << 20)?;
    Ok(connection)
}

fn validate(sql: Sql<'_>, path: &Path, prefix: &[u8]) -> Result<()> {
    if sql.scalar::<i32>("PRAGMA application_id")? != APPLICATION_ID {
        return Err(unusable(path, "the database belongs to another application"));
    }
    let format: i32 = sql.scalar("PRAGMA user_version")?;
    if format != FORMAT {
        return Err(unusable(path, &format!("the store has format {format}, and this build reads format {FORMAT}")));
    }
    let stored: Vec<u8> = sql.scalar("SELECT prefix FROM device")?;
    if stored != prefix {
        return Err(unusable(path, &format!("the store holds the prefix \"{}\"", stored.escape_ascii())));
    }
    Ok(())
}

pub(crate) fn device_id(sql: Sql<'_>) -> Result<String> {
    sql.scalar("SELECT id FROM device")
}

fn unusable(path: &Path, reason: &str) -> Error {
    Error::Unusable { path: path.to_owned(), reason: reason.to_owned() }
}
