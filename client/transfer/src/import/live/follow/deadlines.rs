//! Keeps keys and hash fields from expiring in the cluster before the source has expired them. Pure.
//!
//! A write that the source took before a deadline can reach the cluster after it. So a deadline that is near is *held*: the cluster
//! stores a later one, until the source sends its `DEL` or the import ends. All other deadlines are stored as they are.
//!
//! The table sees every command that sets a deadline, but not all that remove one. Its writes therefore use `XX`, which leaves a
//! key without a TTL alone.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use redis::Value;

use super::write::{Key, Purpose, Write, decimal, field_list};

/// How long a hold lasts before its renewal, and so after an import that was killed.
const HOLD_MS: u64 = 3_600_000;
/// The nodes' clocks may be ahead by this much.
const SKEW_MS: u64 = 1000;
const MIN_MARGIN_MS: u64 = 4 * SKEW_MS;
/// One review releases no more, because the stream waits for it.
pub(super) const MAX_RELEASES: usize = 20_000;

#[derive(Debug, Clone, Copy)]
struct Deadline {
    source_ms: u64,
    stored_ms: u64,
}

#[derive(Debug, Clone, Default)]
struct Timers {
    key: Option<Deadline>,
    fields: BTreeMap<Bytes, Deadline>,
}

pub(super) struct Deadlines {
    timers: HashMap<Key, Timers>,
    /// A deadline is held from this long before it.
    margin_ms: u64,
    /// No stored deadline has been earlier since the last review.
    earliest_ms: u64,
}

impl Deadlines {
    /// The holds outlast an outage of the cluster of nearly `margin_ms`.
    pub(super) fn new(margin_ms: u64) -> Self {
        Self { timers: HashMap::new(), margin_ms: margin_ms.clamp(MIN_MARGIN_MS, HOLD_MS / 4), earliest_ms: u64::MAX }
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
    pub(super) fn set(&mut self, key: &Key, field: Option<&Bytes>, source_ms: u64, now_ms: u64) -> u64 {
        let stored_ms = if source_ms < now_ms + self.margin_ms { Self::hold_until(now_ms) } else { source_ms };
        self.insert(key, field, source_ms, stored_ms);
        stored_ms
    }

    pub(super) fn insert(&mut self, key: &Key, field: Option<&Bytes>, source_ms: u64, stored_ms: u64) {
        let (timers, deadline) = (self.timers.entry(key.clone()).or_default(), Deadline { source_ms, stored_ms });
        match field {
            Some(field) => timers.fields.insert(field.clone(), deadline),
            None => timers.key.replace(deadline),
        };
        self.earliest_ms = self.earliest_ms.min(stored_ms);
    }

    /// The source's deadline of a field, provided that the field has one.
    pub(super) fn of_field(&self, key: &Key, field: &Bytes) -> Option<u64> {
        Some(self.timers.get(key)?.fields.get(field)?.source_ms)
    }

    /// Gives `to` the deadlines of `from`, as a copy does.
    pub(super) fn inherit(&mut self, from: &Key, to: Key) {
        match self.timers.get(from).cloned() {
            Some(timers) => self.timers.insert(to, timers),
            None => self.timers.remove(&to),
        };
    }

    pub(super) fn forget_key(&mut self, key: &Key) {
        self.timers.remove(key);
    }

    pub(super) fn forget_database(&mut self, database: u8) {
        self.timers.retain(|key, _| key.database != database);
        if self.timers.is_empty() {
            self.earliest_ms = u64::MAX;
        }
    }

    /// Forgets one deadline: that of the field, or else the key's own.
    pub(super) fn forget(&mut self, key: &Key, field: Option<&Bytes>) {
        let Some(timers) = self.timers.get_mut(key) else { return };
        match field {
            Some(field) => timers.fields.remove(field),
            None => timers.key.take(),
        };
        if timers.key.is_none() && timers.fields.is_empty() {
            self.timers.remove(key);
        }
    }

    /// Holds the deadlines that have come near, and releases up to `releases` that are held although they are far.
    pub(super) fn review(&mut self, now_ms: u64, mut releases: usize) -> Vec<Write> {
        let (near_ms, far_ms) = (now_ms + self.margin_ms, now_ms + 2 * self.margin_ms);
        self.restate(|Deadline { source_ms, stored_ms }| {
            if stored_ms < near_ms {
                Self::hold_until(now_ms)
            } else if stored_ms != source_ms && source_ms >= far_ms && releases > 0 {
                releases -= 1;
                source_ms
            } else {
                stored_ms
            }
        })
    }

    /// Gives every key and field the source's deadline.
    pub(super) fn release(&mut self) -> Vec<Write> {
        self.restate(|deadline| deadline.source_ms)
    }

    fn restate(&mut self, mut wanted: impl FnMut(Deadline) -> u64) -> Vec<Write> {
        let mut writes = Vec::new();
        self.earliest_ms = u64::MAX;
        for (key, Timers { key: own, fields }) in &mut self.timers {
            let fields = fields.iter_mut().map(|(field, deadline)| (Some(field), deadline));
            for (field, deadline) in fields.chain(own.as_mut().map(|deadline| (None, deadline))) {
                let at_ms = wanted(*deadline);
                self.earliest_ms = self.earliest_ms.min(at_ms);
                if std::mem::replace(&mut deadline.stored_ms, at_ms) != at_ms {
                    writes.push(move_deadline(key, field, at_ms));
                }
            }
        }
        writes
    }

    /// Takes the reply to one of its writes, which shows whether the deadline still exists.
    pub(super) fn observe(&mut self, write: &Write, reply: &Value) {
        let is_gone = match reply {
            Value::Array(replies) => matches!(replies[..], [Value::Int(..=0)]),
            reply => matches!(reply, Value::Int(0) | Value::ServerError(_)),
        };
        if is_gone {
            self.forget(&Key { database: write.database, name: write.words[1].clone() }, write.words.get(6));
        }
    }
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
    fn a_deadline_is_held_from_the_margin_until_the_release() {
        let mut deadlines = Deadlines::new(60_000);
        assert_eq!(deadlines.set(&key("k"), None, 100_000, 0), 100_000);
        assert_eq!((deadlines.review(40_000, 9), deadlines.safe_until()), (Vec::new(), 99_000));
        assert_eq!(lines(&deadlines.review(50_000, 9)), ["PEXPIREAT k 3650000 XX"]);
        assert_eq!((deadlines.review(200_000, 9), deadlines.safe_until()), (Vec::new(), 3_649_000));
        assert_eq!(lines(&deadlines.review(3_600_000, 9)), ["PEXPIREAT k 7200000 XX"]);
        assert_eq!(lines(&deadlines.release()), ["PEXPIREAT k 100000 XX"]);
    }

    #[test]
    fn far_deadlines_of_a_snapshot_are_released_in_parts() {
        let mut deadlines = Deadlines::new(60_000);
        ["a", "b", "c"].iter().for_each(|name| deadlines.insert(&key(name), None, 500_000, HOLD_MS));
        assert_eq!([0, 2, 2, 2].map(|releases| deadlines.review(0, releases).len()), [0, 2, 1, 0]);
    }

    #[test]
    fn a_copy_inherits_holds_and_a_reply_ends_one() {
        let mut deadlines = Deadlines::new(60_000);
        assert_eq!(deadlines.set(&key("h"), Some(&"f".into()), 5, 0), HOLD_MS);
        deadlines.set(&key("h"), None, 7, 0);
        deadlines.set(&key("copy"), Some(&"replaced".into()), 9, 0);
        deadlines.inherit(&key("h"), key("copy"));
        deadlines.forget_key(&key("h"));
        let renewals = deadlines.review(HOLD_MS, 0);
        assert_eq!(lines(&renewals), ["HPEXPIREAT copy 7200000 XX FIELDS 1 f", "PEXPIREAT copy 7200000 XX"]);
        deadlines.observe(&renewals[0], &Value::Array(vec![Value::Int(-2)]));
        deadlines.observe(&renewals[1], &Value::Int(1));
        assert_eq!(lines(&deadlines.release()), ["PEXPIREAT copy 7 XX"]);
    }
}
