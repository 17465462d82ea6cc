//! Keeps keys and hash fields from expiring in the cluster before the source has expired them.
//!
//! A write that the source took before a deadline can reach the cluster after it. So a deadline that is near is *held*: the cluster
//! stores a later one, until the source sends its `DEL` or the import ends. All other deadlines are stored as they are.
//!
//! The table sees every command that sets a deadline, but not all that remove one. Its writes therefore use `XX`, which leaves a
//! key without a TTL alone.
//!
//! Some commands skip the fields that have expired and are not reclaimed, and the stream does not say which those were. Such a field is
//! *in doubt* until the source deletes it, or the cutover [rereads](super::reread) its key.

use bytes::Bytes;
use redis::Value;
use rusqlite::Row;

use super::{
    error::Result,
    scratch::Scratch,
    write::{Key, Purpose, Write, decimal, field_list},
};

/// How long a hold lasts before its renewal, and so after an import that was killed.
const HOLD_MS: u64 = 3_600_000;
/// A server's clock may be ahead by this much.
const SKEW_MS: u64 = 1000;
const MIN_MARGIN_MS: u64 = 4 * SKEW_MS;
/// One call moves no more deadlines.
const PAGE_ROWS: u32 = 4096;

/// A key's own deadline has `is_key` set, and an empty `field`.
const SCHEMA: &str = "
    CREATE TABLE deadlines (db, name, is_key, field, source_ms, stored_ms, PRIMARY KEY (db, name, is_key, field)) WITHOUT ROWID;
    CREATE INDEX due ON deadlines (stored_ms);
    CREATE INDEX held ON deadlines (source_ms) WHERE stored_ms != source_ms;
    CREATE TABLE doubts (db, name, is_key, field, PRIMARY KEY (db, name, is_key, field)) WITHOUT ROWID";

/// The part of a key that a command may have left different in the source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    Value,
    ExpiredFields,
    ExpiredAmong(Vec<Bytes>),
    /// The key's own deadline, if a deletion has skipped one of these fields as expired. The key then outlives its last live field.
    DeadlineKeptBy(Vec<Bytes>),
}

pub(super) struct Deadlines {
    table: Scratch,
    /// A deadline is held from this long before it.
    margin_ms: u64,
    /// No stored deadline has been earlier since the last review.
    earliest_ms: u64,
}

impl Deadlines {
    /// The holds outlast an outage of the cluster of nearly `margin_ms`.
    pub(super) fn new(margin_ms: u64) -> Result<Self> {
        let margin_ms = margin_ms.clamp(MIN_MARGIN_MS, HOLD_MS / 4);
        Ok(Self { table: Scratch::new(SCHEMA)?, margin_ms, earliest_ms: u64::MAX })
    }

    pub(super) const fn review_interval_ms(&self) -> u64 {
        self.margin_ms / 4
    }

    /// The deadline of a hold that starts now.
    pub(super) const fn hold_until(now_ms: u64) -> u64 {
        now_ms + HOLD_MS
    }

    /// From this time on, the cluster may have dropped data that the source still has.
    pub(super) const fn safe_until(&self) -> u64 {
        self.earliest_ms.saturating_sub(SKEW_MS)
    }

    /// Records a deadline of a key or of one of its fields, and returns the one to store.
    pub(super) fn set(&mut self, key: &Key, field: Option<&Bytes>, source_ms: u64, now_ms: u64) -> Result<u64> {
        let stored_ms = if source_ms < now_ms + self.margin_ms { Self::hold_until(now_ms) } else { source_ms };
        self.insert(key, field, source_ms, stored_ms).map(|()| stored_ms)
    }

    pub(super) fn insert(&mut self, key: &Key, field: Option<&Bytes>, source_ms: u64, stored_ms: u64) -> Result<()> {
        self.earliest_ms = self.earliest_ms.min(stored_ms);
        let (database, name, is_key, field) = primary_key(key, field);
        let row = (database, name, is_key, field, signed(source_ms), signed(stored_ms));
        self.table.change("REPLACE INTO deadlines VALUES (?, ?, ?, ?, ?, ?)", row).map(drop)
    }

    /// The source's deadline of a field, provided that the field has one.
    pub(super) fn of_field(&self, key: &Key, field: &Bytes) -> Result<Option<u64>> {
        let sql = "SELECT min(source_ms) FROM deadlines WHERE (db, name, is_key, field) = (?, ?, ?, ?)";
        Ok(self.table.value::<Option<i64>>(sql, primary_key(key, Some(field)))?.map(i64::unsigned_abs))
    }

    /// Gives `to` the deadlines of `from`, as a copy does.
    pub(super) fn inherit(&mut self, from: &Key, to: &Key) -> Result<()> {
        self.forget_key(to)?;
        let keys = (to.database, &to.name[..], from.database, &from.name[..]);
        self.table
            .change("INSERT INTO doubts SELECT ?, ?, is_key, field FROM doubts WHERE db = ? AND name = ?", keys)?;
        let sql = "INSERT INTO deadlines SELECT ?, ?, is_key, field, source_ms, stored_ms FROM deadlines WHERE db = ? AND name = ?";
        self.table.change(sql, keys).map(drop)
    }

    pub(super) fn forget_key(&mut self, key: &Key) -> Result<()> {
        self.table.change("DELETE FROM doubts WHERE db = ? AND name = ?", (key.database, &key.name[..]))?;
        self.table.change("DELETE FROM deadlines WHERE db = ? AND name = ?", (key.database, &key.name[..])).map(drop)
    }

    pub(super) fn forget_database(&mut self, database: u8) -> Result<()> {
        self.table.change("DELETE FROM deadlines WHERE db = ?", [database])?;
        self.table.change("DELETE FROM doubts WHERE db = ?", [database])?;
        self.find_earliest()
    }

    pub(super) fn forget_field(&mut self, key: &Key, field: &Bytes) -> Result<()> {
        let sql = "DELETE FROM doubts WHERE (db, name, is_key, field) = (?, ?, ?, ?)";
        self.table.change(sql, primary_key(key, Some(field)))?;
        self.forget(key, Some(field))
    }

    /// Forgets one deadline: that of the field, or else the key's own.
    fn forget(&mut self, key: &Key, field: Option<&Bytes>) -> Result<()> {
        let sql = "DELETE FROM deadlines WHERE (db, name, is_key, field) = (?, ?, ?, ?)";
        self.table.change(sql, primary_key(key, field)).map(drop)
    }

    /// The command ran no later than `source_now_ms`, by the source's clock.
    pub(super) fn doubt(&mut self, key: &Key, doubt: Doubt, source_now_ms: u64) -> Result<()> {
        const INSERT: &str = "REPLACE INTO doubts VALUES (?, ?, ?, ?)";
        let latest_ms = source_now_ms + SKEW_MS;
        match doubt {
            Doubt::Value => self.table.change(INSERT, primary_key(key, None)).map(drop),
            Doubt::ExpiredFields => {
                let sql = "REPLACE INTO doubts SELECT db, name, is_key, field FROM deadlines
                    WHERE db = ? AND name = ? AND NOT is_key AND source_ms <= ?";
                self.table.change(sql, (key.database, &key.name[..], signed(latest_ms))).map(drop)
            }
            Doubt::ExpiredAmong(fields) => fields.iter().try_for_each(|field| {
                if self.of_field(key, field)?.is_some_and(|at_ms| at_ms <= latest_ms) {
                    self.table.change(INSERT, primary_key(key, Some(field)))?;
                }
                Ok(())
            }),
            Doubt::DeadlineKeptBy(fields) => fields.iter().try_for_each(|field| {
                if self.of_field(key, field)?.is_some_and(|at_ms| at_ms <= latest_ms) {
                    let sql = "REPLACE INTO doubts SELECT db, name, is_key, field FROM deadlines
                        WHERE (db, name, is_key, field) = (?, ?, ?, ?)";
                    self.table.change(sql, primary_key(key, None))?;
                }
                Ok(())
            }),
        }
    }

    /// Puts all keys of a write in doubt if the value of one is.
    pub(super) fn spread_doubt(&mut self, keys: &[Key]) -> Result<()> {
        let sql = "SELECT count(*) FROM doubts WHERE (db, name, is_key, field) = (?, ?, ?, ?)";
        for key in keys {
            if self.table.value(sql, primary_key(key, None))? {
                return keys.iter().try_for_each(|key| self.doubt(key, Doubt::Value, 0));
            }
        }
        Ok(())
    }

    /// Any key of which a part is in doubt.
    pub(super) fn doubted_key(&self) -> Result<Option<Key>> {
        Ok(self.table.rows("SELECT db, name FROM doubts LIMIT 1", (), key_of)?.pop())
    }

    /// Holds a page of the deadlines that have come near.
    pub(super) fn hold_near(&mut self, now_ms: u64) -> Result<Vec<Write>> {
        let sql = "SELECT * FROM deadlines WHERE stored_ms < ? LIMIT ?";
        self.restate(sql, now_ms + self.margin_ms, Some(Self::hold_until(now_ms)))
    }

    /// Releases a page of the deadlines that are held although they are far.
    pub(super) fn release_far(&mut self, now_ms: u64) -> Result<Vec<Write>> {
        self.release(now_ms + 2 * self.margin_ms)
    }

    /// Gives a page of the held keys and fields the source's deadline, unless that is before `from_ms`.
    pub(super) fn release(&mut self, from_ms: u64) -> Result<Vec<Write>> {
        self.restate("SELECT * FROM deadlines WHERE stored_ms != source_ms AND source_ms >= ? LIMIT ?", from_ms, None)
    }

    fn restate(&mut self, query: &str, bound_ms: u64, hold_ms: Option<u64>) -> Result<Vec<Write>> {
        let rows = self.table.rows(query, (signed(bound_ms), PAGE_ROWS), |row| {
            let (is_key, field, source_ms): (bool, Vec<u8>, i64) = (row.get(2)?, row.get(3)?, row.get(4)?);
            Ok((key_of(row)?, (!is_key).then(|| Bytes::from(field)), source_ms.unsigned_abs()))
        })?;
        let mut writes = Vec::new();
        for (key, field, source_ms) in rows {
            let at_ms = hold_ms.unwrap_or(source_ms);
            self.insert(&key, field.as_ref(), source_ms, at_ms)?;
            writes.push(move_deadline(&key, field.as_ref(), at_ms));
        }
        self.find_earliest().map(|()| writes)
    }

    fn find_earliest(&mut self) -> Result<()> {
        let earliest_ms: Option<i64> = self.table.value("SELECT min(stored_ms) FROM deadlines", ())?;
        self.earliest_ms = earliest_ms.map_or(u64::MAX, i64::unsigned_abs);
        Ok(())
    }

    /// Takes the reply to one of its writes, which shows whether the deadline still exists.
    pub(super) fn observe(&mut self, write: &Write, reply: &Value) -> Result<()> {
        let is_gone = match reply {
            Value::Array(replies) => matches!(replies[..], [Value::Int(..=0)]),
            reply => matches!(reply, Value::Int(0) | Value::ServerError(_)),
        };
        if is_gone {
            self.forget(&Key { database: write.database, name: write.words[1].clone() }, write.words.get(6))?;
        }
        Ok(())
    }
}

fn primary_key<'a>(key: &'a Key, field: Option<&'a Bytes>) -> (u8, &'a [u8], bool, &'a [u8]) {
    (key.database, &key.name[..], field.is_none(), field.map(|field| &field[..]).unwrap_or_default())
}

fn key_of(row: &Row<'_>) -> rusqlite::Result<Key> {
    Ok(Key { database: row.get(0)?, name: row.get::<_, Vec<u8>>(1)?.into() })
}

fn signed(time_ms: u64) -> i64 {
    time_ms.try_into().unwrap_or(i64::MAX)
}

fn move_deadline(key: &Key, field: Option<&Bytes>, at_ms: u64) -> Write {
    let time = [decimal(at_ms), "XX".into()];
    let write = match field {
        Some(field) => Write::on(key, "HPEXPIREAT", time.into_iter().chain(field_list(std::slice::from_ref(field)))),
        None => Write::on(key, "PEXPIREAT", time),
    };
    write.purpose(Purpose::Deadline)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{key, lines};
    use super::*;

    #[test]
    fn a_deadline_is_held_from_the_margin_until_the_release() -> Result<()> {
        let mut deadlines = Deadlines::new(60_000)?;
        assert_eq!(deadlines.set(&key("k"), None, 100_000, 0)?, 100_000);
        assert_eq!((deadlines.hold_near(40_000)?, deadlines.safe_until()), (Vec::new(), 99_000));
        assert_eq!(lines(&deadlines.hold_near(50_000)?), ["PEXPIREAT k 3650000 XX"]);
        assert!(deadlines.release_far(50_000)?.is_empty());
        assert_eq!((deadlines.hold_near(200_000)?, deadlines.safe_until()), (Vec::new(), 3_649_000));
        assert_eq!(lines(&deadlines.hold_near(3_600_000)?), ["PEXPIREAT k 7200000 XX"]);
        assert_eq!(lines(&deadlines.release(0)?), ["PEXPIREAT k 100000 XX"]);
        Ok(())
    }

    #[test]
    fn far_deadlines_of_a_snapshot_are_released_in_parts() -> Result<()> {
        let mut deadlines = Deadlines::new(60_000)?;
        (0..=PAGE_ROWS).try_for_each(|number| deadlines.insert(&key(&number.to_string()), None, 500_000, HOLD_MS))?;
        for expected in [PAGE_ROWS as usize, 1, 0] {
            assert_eq!(deadlines.release_far(0)?.len(), expected);
        }
        Ok(())
    }

    #[test]
    fn a_copy_inherits_holds_and_a_reply_ends_one() -> Result<()> {
        let mut deadlines = Deadlines::new(60_000)?;
        assert_eq!(deadlines.set(&key("h"), Some(&"f".into()), 5, 0)?, HOLD_MS);
        deadlines.set(&key("h"), None, 7, 0)?;
        deadlines.set(&key("copy"), Some(&"replaced".into()), 9, 0)?;
        deadlines.inherit(&key("h"), &key("copy"))?;
        deadlines.forget_key(&key("h"))?;
        let renewals = deadlines.hold_near(HOLD_MS)?;
        assert_eq!(lines(&renewals), ["HPEXPIREAT copy 7200000 XX FIELDS 1 f", "PEXPIREAT copy 7200000 XX"]);
        deadlines.observe(&renewals[0], &Value::Array(vec![Value::Int(-2)]))?;
        deadlines.observe(&renewals[1], &Value::Int(1))?;
        assert_eq!(lines(&deadlines.release(0)?), ["PEXPIREAT copy 7 XX"]);
        Ok(())
    }
}
