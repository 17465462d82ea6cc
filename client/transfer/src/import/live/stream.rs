//! Copies a stream in pages.
//!
//! `RESTORE` creates it without entries but with its consumer groups, because no other command can create a pending entry whose
//! entry was deleted. `XADD` then adds the entries, and `XSETID` sets the counters.

use std::{collections::HashMap, fmt};

use redis::{FromRedisValue, ParsingError, Value, from_redis_value, pipe};
use thermocline_structures::{
    rdb,
    stream::{Consumer, Contents, Group, Pending},
};

use super::copy::{Copier, MAX_ELEMENT_BYTES, MISSING, Outcome, PAGE_ELEMENTS};
use crate::error::Failure;

/// Keeps `RESTORE` within the limits of one command.
const MAX_PENDING: usize = 100_000;

/// `milliseconds << 64 | sequence`
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Id(u128);

impl Id {
    /// Redis 6.0 has no exclusive ranges.
    fn successor(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.0 >> 64, self.0 as u64)
    }
}

impl FromRedisValue for Id {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        let (text, part) = (String::from_redis_value(value)?, |part: &str| part.parse::<u64>().ok().map(u128::from));
        let id = text.split_once('-').and_then(|(ms, sequence)| Some(part(ms)? << 64 | part(sequence)?));
        id.map(Self).ok_or_else(|| "invalid stream id".into())
    }
}

/// A reply of `XINFO`.
struct Info(HashMap<String, Value>);

impl Info {
    /// A field that older servers lack reads as null.
    fn take<T: FromRedisValue>(&mut self, field: &str) -> Result<T, Failure> {
        from_redis_value(self.0.remove(field).unwrap_or(Value::Nil)).map_err(Failure::unexpected_reply)
    }
}

impl FromRedisValue for Info {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        from_redis_value(value).map(Self)
    }
}

impl Copier {
    pub(super) async fn copy_stream(&self, key: &[u8], to: &[u8]) -> Result<Outcome, Failure> {
        match self.copy_existing_stream(key, to).await {
            // XINFO fails on a missing key.
            Err(_) if matches!(self.source.query(pipe().cmd("EXISTS").arg(key)).await, Ok((false,))) => {
                Ok(Outcome::Gone)
            }
            result => result,
        }
    }

    async fn copy_existing_stream(&self, key: &[u8], to: &[u8]) -> Result<Outcome, Failure> {
        let Some(groups) = self.read_groups(key).await? else {
            return Ok(Outcome::Skipped(format!(
                "it has over {MAX_PENDING} pending entries; import an RDB file instead"
            )));
        };
        let (mut info, ttl_ms): (Info, i64) =
            self.source.query(pipe().cmd("XINFO").arg(("STREAM", key)).cmd("PTTL").arg(key)).await?;
        if matches!(ttl_ms, MISSING | 0) {
            return Ok(Outcome::Gone);
        }
        let (last_id, length): (Id, u64) = (info.take("last-generated-id")?, info.take("length")?);
        let added = info.take::<Option<u64>>("entries-added")?.unwrap_or(length);
        let deleted = info.take::<Option<Id>>("max-deleted-entry-id")?.unwrap_or_default();

        let payload = match rdb::dump_stream(Contents { groups, ..Contents::default() }) {
            Ok(payload) => payload,
            Err(error) => return Ok(Outcome::Skipped(error.to_string())),
        };
        self.write(pipe().cmd("RESTORE").arg((to, 0, payload.as_ref(), "REPLACE"))).await?;
        let Some(copied) = self.copy_entries(key, to, last_id).await? else {
            self.write(pipe().cmd("DEL").arg(to)).await?;
            return Ok(Outcome::Skipped("one of its entries exceeds 8 MiB".to_owned()));
        };
        if self.target.query::<(bool,)>(pipe().cmd("EXISTS").arg(to)).await? == (false,) {
            return Ok(Outcome::Lost);
        }
        let (mut finish, counters) = (pipe(), ("ENTRIESADDED", added.max(copied), "MAXDELETEDID", deleted.to_string()));
        finish.cmd("XSETID").arg((to, last_id.to_string(), counters));
        // The TTL comes last, so that the stream does not expire during the copy.
        if let (ttl_ms @ (MISSING | 0..),) = self.source.query(pipe().cmd("PTTL").arg(key)).await? {
            finish.cmd("PEXPIRE").arg((to, ttl_ms));
        }
        self.write(&finish).await?;
        Ok(if copied == length { Outcome::Copied } else { Outcome::Torn })
    }

    /// Returns the number of entries, or `None` if one is too large.
    async fn copy_entries(&self, key: &[u8], to: &[u8], last_id: Id) -> Result<Option<u64>, Failure> {
        let (mut next, mut copied) = (Some(Id(0)), 0);
        while let Some(start) = next.take() {
            let range = (key, start.to_string(), last_id.to_string(), "COUNT", PAGE_ELEMENTS);
            let (entries,): (Vec<Value>,) = self.source.query(pipe().cmd("XRANGE").arg(range)).await?;
            let mut write = pipe();
            for entry in entries {
                let (id, fields): (Id, Vec<Vec<u8>>) = from_redis_value(entry).map_err(Failure::unexpected_reply)?;
                if fields.iter().map(Vec::len).sum::<usize>() > MAX_ELEMENT_BYTES {
                    return Ok(None);
                }
                write.cmd("XADD").arg((to, "NOMKSTREAM", id.to_string(), fields));
                (next, copied) = (id.successor(), copied + 1);
            }
            if !write.is_empty() {
                self.write(&write).await?;
            }
        }
        Ok(Some(copied))
    }

    /// `None` if the groups have too many pending entries.
    async fn read_groups(&self, key: &[u8]) -> Result<Option<Vec<Group>>, Failure> {
        let (infos,): (Vec<Info>,) = self.source.query(pipe().cmd("XINFO").arg(("GROUPS", key))).await?;
        let (mut groups, mut all_pending) = (Vec::new(), 0usize);
        for mut info in infos {
            let (name, Id(last_id)): (Vec<u8>, _) = (info.take("name")?, info.take("last-delivered-id")?);
            all_pending = all_pending.saturating_add(info.take("pending")?);
            if all_pending > MAX_PENDING {
                return Ok(None);
            }
            let (pending, consumers) = (self.read_pending(key, &name).await?, self.read_consumers(key, &name).await?);
            groups.push(Group {
                name: name.into(),
                last_id,
                entries_read: info.take("entries-read")?,
                consumers,
                pending,
            });
        }
        Ok(Some(groups))
    }

    async fn read_pending(&self, key: &[u8], group: &[u8]) -> Result<Vec<Pending>, Failure> {
        let (mut next, mut pending) = (Some(Id(0)), Vec::new());
        while let Some(start) = next.take() {
            let range = (key, group, start.to_string(), "+", PAGE_ELEMENTS);
            let (page,): (Vec<Value>,) = self.source.query(pipe().cmd("XPENDING").arg(range)).await?;
            for entry in page {
                let (id, consumer, idle_ms, deliveries): (Id, Vec<u8>, u64, u64) =
                    from_redis_value(entry).map_err(Failure::unexpected_reply)?;
                let delivered_ms = self.ago(idle_ms);
                pending.push(Pending { id: id.0, consumer: consumer.into(), delivered_ms, deliveries });
                next = id.successor();
            }
        }
        Ok(pending)
    }

    async fn read_consumers(&self, key: &[u8], group: &[u8]) -> Result<Vec<Consumer>, Failure> {
        let (infos,): (Vec<Info>,) = self.source.query(pipe().cmd("XINFO").arg(("CONSUMERS", key, group))).await?;
        let consumer = |mut info: Info| {
            let (name, seen_ms) = (info.take::<Vec<u8>>("name")?.into(), self.ago(info.take("idle")?));
            let inactive_ms: Option<i64> = info.take("inactive")?;
            Ok(Consumer {
                name,
                seen_ms,
                active_ms: inactive_ms.map_or(Some(seen_ms), |ms| ms.try_into().ok().map(|ms| self.ago(ms))),
            })
        };
        infos.into_iter().map(consumer).collect()
    }

    fn ago(&self, ms: u64) -> u64 {
        (self.import.clock)().saturating_sub(ms)
    }
}
