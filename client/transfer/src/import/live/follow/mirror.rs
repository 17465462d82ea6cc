//! The copy of the source in the cluster, and every change to it after the snapshot.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use redis::Value;

use super::{
    deadlines::Deadlines,
    error::{Error, Result},
    imported::{Imported, Origin},
    lane::{Lanes, MARKER_DATABASE},
    port::Port,
    round::Round,
    scope::Scope,
    translate::{Condition, Step},
    write::{Key, Purpose, Write, decimal, field_list},
};
use crate::{import::redis_keys::key_label, tally::Tally};

const SCAN_COUNT: &str = "1000";
/// The reply of `HPEXPIRETIME` for a missing field.
const NO_FIELD: i64 = -2;

/// A server's time, by which its keys expire.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub local: fn() -> u64,
    pub offset_ms: i64,
}

impl Clock {
    pub(super) fn now_ms(self) -> u64 {
        (self.local)().saturating_add_signed(self.offset_ms)
    }
}

/// What the cluster has from the source, once the staged writes are applied.
pub(super) struct Ledger {
    pub imported: Imported,
    pub deadlines: Deadlines,
}

/// The keys that a scan of one database has met.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub imported: u64,
    pub deleted: u64,
    pub others: u64,
    pub first_other: Option<Key>,
}

pub(super) struct Mirror {
    pub scope: Scope,
    pub port: Port,
    pub lanes: Lanes,
    pub ledger: Arc<Mutex<Ledger>>,
    pub clock: Clock,
    pub source_clock: Clock,
    pub tally: Tally,
    pub staged: Round,
    /// The names of the imported function libraries.
    pub libraries: BTreeSet<Bytes>,
    pub next_review_ms: u64,
    /// Since the last snapshot, a key has been in doubt, or a script that may exceed a limit has emulated a command.
    pub resyncs_on_failure: bool,
    pub has_dropped_ids: bool,
}

impl Mirror {
    /// Adds the steps of one transaction to the staged writes. A step that depends on their results applies them first.
    pub(super) async fn stage(&mut self, steps: Vec<Step>) -> Result<()> {
        for step in steps {
            match step {
                Step::Run(write) => self.stage_write(write)?,
                Step::Delete(key) => self.stage_deletion(&key)?,
                Step::DeleteFields(key, fields) => {
                    fields.iter().try_for_each(|field| self.ledger.lock().deadlines.forget_field(&key, field))?;
                    self.staged.push(Write::on(&key, "HDEL", fields));
                }
                Step::Expire(key, at_ms) => {
                    let stored_ms = self.ledger.lock().deadlines.set(&key, None, at_ms, self.clock.now_ms())?;
                    self.staged.push(Write::on(&key, "PEXPIREAT", [decimal(stored_ms)]));
                }
                Step::ExpireFields { key, mut fields, at_ms, condition } => {
                    if let Some(condition) = condition {
                        fields = Box::pin(self.select_fields(&key, fields, at_ms, condition)).await?;
                    }
                    self.stage_field_deadline(&key, &fields, at_ms)?;
                }
                Step::Inherit { from, to } => self.ledger.lock().deadlines.inherit(&from, &to)?,
                Step::Doubt(key, doubt) => {
                    let deadlines = &mut self.ledger.lock().deadlines;
                    deadlines.doubt(&key, doubt, self.source_clock.now_ms())?;
                    self.resyncs_on_failure |= deadlines.doubted_key()?.is_some();
                }
                Step::DropIdempotencyId => {
                    if !std::mem::replace(&mut self.has_dropped_ids, true) {
                        self.tally.alter("streams lose the idempotency ids of XADD IDMP");
                    }
                }
                Step::Flush(database) => Box::pin(self.flush(database)).await?,
                Step::LoadLibrary(source) => Box::pin(self.load_library(source)).await?,
                Step::DeleteLibrary(name) => Box::pin(self.delete_library(name)).await?,
                Step::FlushLibraries => Box::pin(self.delete_libraries()).await?,
                Step::Resync(reason) => return Err(Error::Resync(reason)),
            }
        }
        self.staged.end_transaction();
        Ok(())
    }

    /// A key that is new to the source must be new to the cluster too, or the command would have another result there.
    fn stage_write(&mut self, write: Write) -> Result<()> {
        self.resyncs_on_failure |= write.is_script();
        let keys = write.keys();
        if keys.len() > 1 {
            self.ledger.lock().deadlines.spread_doubt(&keys)?;
        }
        for key in keys {
            if self.ledger.lock().imported.add(&key)? {
                self.staged.push(Write::on(&key, "DEL", []).purpose(Purpose::Replace));
            }
        }
        self.staged.push(write);
        Ok(())
    }

    fn stage_deletion(&mut self, key: &Key) -> Result<()> {
        let mut ledger = self.ledger.lock();
        if ledger.imported.remove(key)? {
            self.staged.push(Write::on(key, "DEL", []));
        }
        ledger.deadlines.forget_key(key)
    }

    fn stage_field_deadline(&mut self, key: &Key, fields: &[Bytes], at_ms: u64) -> Result<()> {
        let (mut ledger, now_ms, mut stored_ms) = (self.ledger.lock(), self.clock.now_ms(), None);
        for field in fields {
            stored_ms = Some(ledger.deadlines.set(key, Some(field), at_ms, now_ms)?);
        }
        if let Some(stored_ms) = stored_ms {
            self.staged.push(Write::on(key, "HPEXPIREAT", [decimal(stored_ms)].into_iter().chain(field_list(fields))));
        }
        Ok(())
    }

    /// The fields that met a condition at the source. The cluster knows which have a deadline, and the ledger what it was there.
    async fn select_fields(
        &mut self,
        key: &Key,
        fields: Vec<Bytes>,
        at_ms: u64,
        condition: Condition,
    ) -> Result<Vec<Bytes>> {
        self.apply().await?;
        let query = Write::on(key, "HPEXPIRETIME", field_list(&fields));
        let stored: Vec<i64> = self.port.request(key.database, &query.words).await?;
        let mut selected = Vec::new();
        for (field, stored_ms) in fields.into_iter().zip(stored) {
            let source_ms = self.ledger.lock().deadlines.of_field(key, &field)?;
            let current_ms = u64::try_from(stored_ms).ok().map(|ms| source_ms.unwrap_or(ms));
            if stored_ms != NO_FIELD && condition.holds(current_ms, at_ms) {
                selected.push(field);
            }
        }
        Ok(selected)
    }

    /// Applies the staged writes.
    pub(super) async fn apply(&mut self) -> Result<()> {
        let applied = self.lanes.apply(std::mem::take(&mut self.staged)).await;
        if !matches!(applied, Err(Error::Unavailable(_))) {
            // A key that has expired early can also make a command fail.
            let safe_until = self.ledger.lock().deadlines.safe_until();
            self.check_holds(safe_until)?;
        }
        if let (Err(error @ Error::Command { .. }), true) = (&applied, self.resyncs_on_failure) {
            self.tally.warn(&error.to_string());
            return Err(Error::Resync("the stream alone cannot reproduce a write"));
        }
        for (write, _) in
            applied?.iter().filter(|(write, reply)| write.purpose == Purpose::Replace && *reply == Value::Int(1))
        {
            let key = key_label(write.database.into(), &write.words[1]);
            self.tally.warn(&format!("replaced the cluster's key {key}, because the source now uses its name"));
        }
        self.ledger.lock().imported.confirm_deletions()
    }

    fn check_holds(&self, safe_until: u64) -> Result<()> {
        const REASON: &str =
            "the import was stalled for so long that keys may have expired in the cluster before the source";
        if self.clock.now_ms() < safe_until { Ok(()) } else { Err(Error::Resync(REASON)) }
    }

    /// Holds the deadlines that have come near, if it is time to. No write may be staged.
    pub(super) async fn review(&mut self) -> Result<()> {
        let now_ms = self.clock.now_ms();
        if now_ms < self.next_review_ms {
            return Ok(());
        }
        let safe_until = self.ledger.lock().deadlines.safe_until();
        self.next_review_ms = now_ms + self.ledger.lock().deadlines.review_interval_ms();
        while self.move_deadlines(|deadlines| deadlines.hold_near(now_ms)).await? {}
        self.check_holds(safe_until)
    }

    /// Releases some of a snapshot's deadlines, so that the stream need not wait for all. Returns whether there were any.
    pub(super) async fn release_far(&mut self) -> Result<bool> {
        let now_ms = self.clock.now_ms();
        self.move_deadlines(|deadlines| deadlines.release_far(now_ms)).await
    }

    /// Returns whether the page had any write.
    async fn move_deadlines(&mut self, page: impl FnOnce(&mut Deadlines) -> Result<Vec<Write>>) -> Result<bool> {
        let writes = page(&mut self.ledger.lock().deadlines)?;
        let has_writes = !writes.is_empty();
        self.write_each(writes).await.map(|()| has_writes)
    }

    /// Applies writes of the import's own, in any order between keys.
    async fn write_each(&mut self, writes: Vec<Write>) -> Result<()> {
        let mut writes = writes.into_iter().peekable();
        while writes.peek().is_some() {
            let mut round = Round::default();
            while let Some(write) = writes.next_if(|_| !round.fills(self.lanes.capacity)) {
                round.push(write);
                round.end_transaction();
            }
            let applied = self.lanes.apply(round).await?;
            let deadlines = &mut self.ledger.lock().deadlines;
            for (write, reply) in applied.iter().filter(|(write, _)| write.purpose == Purpose::Deadline) {
                deadlines.observe(write, reply)?;
            }
        }
        Ok(())
    }

    /// Marks the imported keys of a database as stale.
    pub(super) fn retire(&self, database: u8) -> Result<()> {
        let mut ledger = self.ledger.lock();
        ledger.imported.remove_database(database)?;
        ledger.deadlines.forget_database(database)
    }

    /// Not the cluster's `FLUSHDB`, which would also delete the keys of others.
    async fn flush(&mut self, database: u8) -> Result<()> {
        self.apply().await?;
        self.retire(database)?;
        if self.ledger.lock().imported.has_stale(database)? {
            self.sweep(database, false).await?;
        }
        Ok(())
    }

    /// The number of keys in a database, without this import's markers.
    pub(super) async fn count(&mut self, database: u8) -> Result<u64> {
        let keys: u64 = self.port.request(database, &["DBSIZE".into()]).await?;
        Ok(keys.saturating_sub(self.port.request(database, &self.lanes.on_markers("EXISTS")).await?))
    }

    /// One page of the keys in a database that belong to the scope, and the next cursor.
    pub(super) async fn scan(&mut self, database: u8, cursor: u64) -> Result<(u64, Vec<Key>)> {
        let words =
            ["SCAN".into(), decimal(cursor), "MATCH".into(), self.scope.pattern(), "COUNT".into(), SCAN_COUNT.into()];
        let (next, names): (u64, Vec<Vec<u8>>) = self.port.request(database, &words).await?;
        let keys = names.into_iter().map(|name| Key { database, name: name.into() });
        Ok((next, keys.filter(|key| self.scope.contains(key)).collect()))
    }

    /// Deletes the stale keys of a database, and counts the rest. No write may be staged.
    pub(super) async fn sweep(&mut self, database: u8, deletes_others: bool) -> Result<Census> {
        let (mut census, mut cursor) = (Census::default(), 0);
        loop {
            let (next, keys) = match self.scan(database, cursor).await {
                // The node that issued the cursor has failed.
                Err(Error::Command { reason, .. }) if cursor != 0 && reason.contains("invalid cursor") => {
                    (census, cursor) = (Census { deleted: census.deleted, ..Census::default() }, 0);
                    continue;
                }
                page => page?,
            };
            let mut deletions = Vec::new();
            for key in keys {
                match self.ledger.lock().imported.origin(&key)? {
                    Origin::Source => census.imported += 1,
                    Origin::Cluster if !deletes_others => {
                        census.others += 1;
                        census.first_other.get_or_insert(key);
                    }
                    Origin::Stale | Origin::Cluster => deletions.push(Write::on(&key, "DEL", [])),
                }
            }
            census.deleted += deletions.len() as u64;
            self.write_each(deletions).await?;
            self.review().await?;
            if next == 0 {
                return Ok(census);
            }
            cursor = next;
        }
    }

    pub(super) async fn load_library(&mut self, source: Bytes) -> Result<()> {
        let name: Vec<u8> = self.port.request(0, &["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), source]).await?;
        self.libraries.insert(name.into());
        Ok(())
    }

    async fn delete_library(&mut self, name: Bytes) -> Result<()> {
        if self.libraries.remove(&name) {
            match self.port.request::<()>(0, &["FUNCTION".into(), "DELETE".into(), name]).await {
                // An earlier attempt has deleted it.
                Err(Error::Command { reason, .. }) if reason.contains("not found") => {}
                deleted => deleted?,
            }
        }
        Ok(())
    }

    pub(super) async fn delete_libraries(&mut self) -> Result<()> {
        while let Some(name) = self.libraries.first().cloned() {
            self.delete_library(name).await?;
        }
        Ok(())
    }

    /// Gives every key the source's deadline, and deletes the markers.
    pub(super) async fn close(&mut self) -> Result<()> {
        while self.move_deadlines(|deadlines| deadlines.release(0)).await? {}
        self.port.request(MARKER_DATABASE, &self.lanes.on_markers("DEL")).await
    }
}
