//! Copies one key with its TTL, and those of its fields. Collections are read and written in pages.

use std::collections::BTreeMap;

use bytes::Bytes;
use redis::{Pipeline, Value, pipe};
use tokio::time::Instant;

use super::server::Connection;
use crate::{
    error::Failure,
    import::{
        pipeline::Import,
        redis_keys::{key_label, prefixed_name},
        retry,
    },
};

pub(super) const PAGE_ELEMENTS: u64 = 256;
const MAX_VALUE_BYTES: usize = 8 << 20;
/// Leaves room for the encoding of an element record.
pub(super) const MAX_ELEMENT_BYTES: usize = MAX_VALUE_BYTES - 16;
/// The size of one write, unless a single element is larger.
const WRITE_BYTES: usize = 1 << 20;
/// The reply of `PTTL` for a missing key.
pub(super) const MISSING: i64 = -2;
/// The reply of `HPTTL` for a field without a TTL.
const PERSISTENT: i64 = -1;
/// How often the copy of a key starts over because the cluster has lost its first pages.
const MAX_RESTARTS: u32 = 2;

pub(super) enum Outcome {
    Copied,
    /// A list, sorted set or stream was copied, but changed between two pages.
    Torn,
    /// The key expired or was deleted after the scan.
    Gone,
    /// The cluster evicted, expired or deleted the key between two pages. It has no part of it now.
    Lost,
    Skipped(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Collection {
    Hash,
    Set,
    SortedSet,
    List,
}

impl Collection {
    /// The command that adds elements, and its number of arguments per element.
    fn writer(self) -> (&'static str, usize) {
        match self {
            Self::Hash => ("HSET", 2),
            Self::Set => ("SADD", 1),
            Self::SortedSet => ("ZADD", 2),
            Self::List => ("RPUSH", 1),
        }
    }
}

struct Page {
    /// The arguments of the command that adds the elements.
    arguments: Vec<Vec<u8>>,
    /// The next cursor; 0 after the last page.
    next: u64,
    ttl_ms: i64,
}

pub(super) struct Copier {
    pub source: Connection,
    pub target: Connection,
    pub import: Import,
    /// Whether the source may have hash fields with a TTL.
    pub has_field_ttls: bool,
}

impl Copier {
    /// Copies and counts a key, unless the import was interrupted.
    pub(super) async fn copy_key(&self, database: u64, key: Bytes) -> Result<(), Failure> {
        if self.import.interrupt.asked() {
            return Ok(());
        }
        let (outcome, label) = (self.copy(&key).await?, || key_label(database, &key));
        if matches!(outcome, Outcome::Copied | Outcome::Torn) {
            self.import.tally.copied(1);
        }
        match outcome {
            Outcome::Copied | Outcome::Gone => {}
            Outcome::Torn => {
                let problem = "changed while it was copied, so it may lack or repeat elements; stop its writers";
                self.import.tally.warn(&format!("{} {problem}", label()));
            }
            Outcome::Lost => {
                self.import.tally.skip(label(), "the cluster kept evicting or deleting it during the copy")
            }
            Outcome::Skipped(reason) => self.import.tally.skip(label(), reason),
        }
        Ok(())
    }

    /// Replaces the key in the cluster. Starts over if the cluster is unavailable or loses the key, or if the key changes its type.
    async fn copy(&self, key: &[u8]) -> Result<Outcome, Failure> {
        let to = match prefixed_name(&self.import.prefix, key) {
            Ok(to) => to,
            Err(reason) => return Ok(Outcome::Skipped(reason.to_owned())),
        };
        let (mut deadline, mut restarts) = (None, 0);
        let error = loop {
            match self.attempt(key, &to).await {
                Ok(Outcome::Lost) if restarts < MAX_RESTARTS => restarts += 1,
                Ok(outcome) => return Ok(outcome),
                Err(error) if error.has_code("TRYAGAIN") || error.has_code("WRONGTYPE") => {
                    let deadline = *deadline.get_or_insert_with(|| Instant::now() + self.import.patience);
                    if let Err(error) = retry::pause(error, deadline).await {
                        break error;
                    }
                }
                Err(error) => break error,
            }
        };
        let refused = |reason| Outcome::Skipped(format!("a write failed, so it may be incomplete: {reason}"));
        error.refusal().map(refused).ok_or(error)
    }

    async fn attempt(&self, key: &[u8], to: &[u8]) -> Result<Outcome, Failure> {
        let (name,): (String,) = self.source.query(pipe().cmd("TYPE").arg(key)).await?;
        let collection = match name.as_str() {
            "string" => return self.copy_string(key, to).await,
            "hash" => Collection::Hash,
            "set" => Collection::Set,
            "zset" => Collection::SortedSet,
            "list" => Collection::List,
            "stream" => return Box::pin(self.copy_stream(key, to)).await,
            "none" => return Ok(Outcome::Gone),
            other => return Ok(Outcome::Skipped(format!("the type {other} is not supported"))),
        };
        self.copy_collection(collection, key, to).await
    }

    /// A string over 8 MiB takes several pages.
    async fn copy_string(&self, key: &[u8], to: &[u8]) -> Result<Outcome, Failure> {
        for offset in (0..).step_by(MAX_VALUE_BYTES) {
            // GETRANGE bounds the reply, but returns an empty string for a missing key, which PTTL then reveals.
            let (mut read, mut write) = (pipe(), pipe());
            read.cmd("GETRANGE").arg((key, offset, offset + MAX_VALUE_BYTES - 1)).cmd("PTTL").arg(key);
            let (page, ttl_ms): (Vec<u8>, i64) = self.source.query(&read).await?;
            if matches!(ttl_ms, MISSING | 0) {
                if offset > 0 {
                    self.write(write.cmd("DEL").arg(to)).await?;
                }
                return Ok(Outcome::Gone);
            }
            if offset == 0 {
                write.cmd("SET").arg(to).arg(&page).arg((ttl_ms > 0).then_some(("PX", ttl_ms)));
            } else {
                write.cmd("SETRANGE").arg((to, offset, &page));
                if ttl_ms > 0 {
                    write.cmd("PEXPIRE").arg(to).arg(ttl_ms);
                }
            }
            if !self.write_page(to, &write, offset == 0).await? {
                return Ok(Outcome::Lost);
            }
            if page.len() < MAX_VALUE_BYTES {
                break;
            }
        }
        Ok(Outcome::Copied)
    }

    async fn copy_collection(&self, collection: Collection, key: &[u8], to: &[u8]) -> Result<Outcome, Failure> {
        let (command, width) = collection.writer();
        let (mut cursor, mut started, mut last, mut is_torn) = (0, false, Vec::new(), false);
        let abandoned = loop {
            let Page { mut arguments, next, ttl_ms } = self.read_page(collection, key, cursor).await?;
            if matches!(collection, Collection::SortedSet | Collection::List) {
                // Each page starts with the last element of the one before, which moves if anything is added or removed before it.
                let repeated: Vec<_> = arguments.drain(..last.len().min(arguments.len())).collect();
                is_torn |= repeated != last;
                last = arguments[arguments.len().saturating_sub(width)..].to_vec();
            }
            let largest = arguments.chunks(width).map(|element| element.iter().map(Vec::len).sum()).fold(1, usize::max);
            if matches!(ttl_ms, MISSING | 0) {
                break Outcome::Gone;
            }
            if largest > MAX_ELEMENT_BYTES {
                break Outcome::Skipped("one of its elements exceeds 8 MiB".to_owned());
            }
            for elements in arguments.chunks(width * WRITE_BYTES.div_ceil(largest)) {
                let (mut write, is_first) = (pipe(), !std::mem::replace(&mut started, true));
                if is_first {
                    write.cmd("DEL").arg(to);
                }
                if self.has_field_ttls && collection == Collection::Hash {
                    self.add_fields(&mut write, key, to, elements).await?;
                } else {
                    write.cmd(command).arg(to).arg(elements);
                }
                if ttl_ms > 0 {
                    write.cmd("PEXPIRE").arg(to).arg(ttl_ms);
                }
                if !self.write_page(to, &write, is_first).await? {
                    return Ok(Outcome::Lost);
                }
            }
            if next == 0 {
                return Ok(if is_torn { Outcome::Torn } else { Outcome::Copied });
            }
            cursor = next;
        };
        if started {
            self.write(pipe().cmd("DEL").arg(to)).await?;
        }
        Ok(abandoned)
    }

    async fn read_page(&self, collection: Collection, key: &[u8], cursor: u64) -> Result<Page, Failure> {
        let (mut read, end) = (pipe(), cursor.saturating_add(PAGE_ELEMENTS));
        match collection {
            Collection::Hash => read.cmd("HSCAN").arg((key, cursor, "COUNT", PAGE_ELEMENTS)),
            Collection::Set => read.cmd("SSCAN").arg((key, cursor, "COUNT", PAGE_ELEMENTS)),
            // ZSCAN can round scores to 17 decimal places.
            Collection::SortedSet => read.cmd("ZRANGE").arg((key, cursor, end - 1, "WITHSCORES")),
            Collection::List => read.cmd("LRANGE").arg((key, cursor, end - 1)),
        };
        read.cmd("PTTL").arg(key);
        if matches!(collection, Collection::Hash | Collection::Set) {
            let ((next, arguments), ttl_ms) = self.source.query(&read).await?;
            return Ok(Page { arguments, next, ttl_ms });
        }
        let (mut arguments, ttl_ms): (Vec<Vec<u8>>, i64) = self.source.query(&read).await?;
        let (_, width) = collection.writer();
        // ZADD takes the score first.
        arguments.chunks_mut(width).for_each(<[_]>::reverse);
        let is_full = (arguments.len() / width) as u64 == PAGE_ELEMENTS;
        Ok(Page { arguments, next: if is_full { end - 1 } else { 0 }, ttl_ms })
    }

    /// Adds the commands that write fields with the TTLs that they have now. `arguments` alternates between fields and values.
    async fn add_fields(
        &self,
        write: &mut Pipeline,
        key: &[u8],
        to: &[u8],
        arguments: &[Vec<u8>],
    ) -> Result<(), Failure> {
        let fields: Vec<_> = arguments.iter().step_by(2).collect();
        let (ttls,): (Vec<i64>,) =
            self.source.query(pipe().cmd("HPTTL").arg((key, "FIELDS", fields.len(), fields))).await?;
        let mut by_ttl = BTreeMap::<_, Vec<_>>::new();
        for (pair, ttl_ms) in arguments.chunks(2).zip(ttls) {
            by_ttl.entry(ttl_ms).or_default().push(pair);
        }
        for (ttl_ms, pairs) in by_ttl {
            match ttl_ms {
                PERSISTENT => write.cmd("HSET").arg(to).arg(pairs),
                1.. => write.cmd("HSETEX").arg((to, "PX", ttl_ms, "FIELDS", pairs.len())).arg(pairs),
                // They have expired, or were deleted.
                _ => continue,
            };
        }
        Ok(())
    }

    /// A later page would recreate a key that the cluster has lost. Then this deletes it again, and returns `false`.
    async fn write_page(&self, to: &[u8], commands: &Pipeline, is_first: bool) -> Result<bool, Failure> {
        if is_first {
            return self.write(commands).await.map(|()| true);
        }
        // An atomic pipeline would lose the error code of a failed EXEC.
        let mut transaction = pipe();
        transaction.cmd("MULTI").ignore().cmd("EXISTS").arg(to).ignore();
        for command in commands.cmd_iter() {
            transaction.add_command(command.clone()).ignore();
        }
        let (replies,): (Vec<Value>,) = self.target.query(transaction.cmd("EXEC")).await?;
        let has_existed = matches!(replies.first(), Some(Value::Int(1)));
        if !has_existed {
            self.write(pipe().cmd("DEL").arg(to)).await?;
        }
        Ok(has_existed)
    }

    pub(super) async fn write(&self, commands: &Pipeline) -> Result<(), Failure> {
        self.target.query(commands).await
    }
}
