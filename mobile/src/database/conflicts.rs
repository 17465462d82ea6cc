//! The conflict log.

use rusqlite::types::{FromSql, FromSqlError, FromSqlResult, ValueRef};

use super::queue::QueuedWrite;
use super::{Sql, unsigned};
use crate::error::Result;
use crate::{Conflict, LoggedConflict, Outcome};

pub(crate) fn log_resolution(sql: Sql<'_>, conflict: &Conflict, outcome: Outcome) -> Result<()> {
    let insert = "INSERT INTO conflicts (key, outcome, local, server) VALUES (?, ?, ?, ?)";
    sql.execute(insert, (&conflict.key, outcome.name(), &conflict.local, &conflict.server)).map(drop)
}

pub(crate) fn log_refusal(sql: Sql<'_>, write: &QueuedWrite, reason: &str) -> Result<()> {
    let insert = "INSERT INTO conflicts (key, outcome, local, reason) VALUES (?, ?, ?, ?)";
    sql.execute(insert, (&write.key, Outcome::Refused.name(), &write.value, reason)).map(drop)
}

pub(crate) fn list(sql: Sql<'_>) -> Result<Vec<LoggedConflict>> {
    sql.all("SELECT id, key, outcome, local, server, reason FROM conflicts ORDER BY id", (), |row| {
        Ok(LoggedConflict {
            id: unsigned(row, 0)?,
            key: row.get(1)?,
            outcome: row.get(2)?,
            local: row.get(3)?,
            server: row.get(4)?,
            reason: row.get(5)?,
        })
    })
}

pub(crate) fn dismiss(sql: Sql<'_>, id: u64) -> Result<bool> {
    Ok(sql.execute("DELETE FROM conflicts WHERE id = ?", (id.cast_signed(),))? > 0)
}

impl FromSql for Outcome {
    fn column_result(value: ValueRef<'_>) -> FromSqlResult<Self> {
        let name = value.as_str()?;
        Self::ALL.into_iter().find(|outcome| outcome.name() == name).ok_or(FromSqlError::InvalidType)
    }
}
