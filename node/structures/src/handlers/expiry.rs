//! Commands that set and read expiry times.

use bytes::Bytes;

use crate::args::Args;
use crate::command::{Command, frees, read};
use crate::error::{Error, Result, ensure, excerpt};
use crate::field_expiry::{key_expiry, with_key_expiry};
use crate::transaction::Transaction;
use crate::{Entry, Reply, parse_integer};

pub(super) const COMMANDS: &[Command] = &[
    frees("expire", -3, |tx, args| expire(tx, args, Time::SECONDS)),
    frees("expireat", -3, |tx, args| expire(tx, args, Time::UNIX_SECONDS)),
    read("expiretime", 2, |tx, args| ttl(tx, args, Time::UNIX_SECONDS)),
    frees("persist", 2, persist),
    frees("pexpire", -3, |tx, args| expire(tx, args, Time::MILLISECONDS)),
    frees("pexpireat", -3, |tx, args| expire(tx, args, Time::UNIX_MILLISECONDS)),
    read("pexpiretime", 2, |tx, args| ttl(tx, args, Time::UNIX_MILLISECONDS)),
    read("pttl", 2, |tx, args| ttl(tx, args, Time::MILLISECONDS)),
    read("ttl", 2, |tx, args| ttl(tx, args, Time::SECONDS)),
];

/// The unit and origin of a time in a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Time {
    unit_ms: i64,
    relative: bool,
}

impl Time {
    pub(super) const SECONDS: Self = Self { unit_ms: 1000, relative: true };
    pub(super) const MILLISECONDS: Self = Self { unit_ms: 1, relative: true };
    pub(super) const UNIX_SECONDS: Self = Self { unit_ms: 1000, relative: false };
    pub(super) const UNIX_MILLISECONDS: Self = Self { unit_ms: 1, relative: false };
    pub(super) const OPTIONS: [(&str, Self); 4] = [
        ("ex", Self::SECONDS),
        ("px", Self::MILLISECONDS),
        ("exat", Self::UNIX_SECONDS),
        ("pxat", Self::UNIX_MILLISECONDS),
    ];

    fn origin(self, now_ms: i64) -> i64 {
        if self.relative { now_ms } else { 0 }
    }

    /// Converts `amount` to Unix milliseconds.
    fn deadline(self, amount: &[u8], now_ms: i64, command: &str) -> Result<i64> {
        let millis = parse_integer(amount).ok_or(Error::NOT_INTEGER)?.checked_mul(self.unit_ms);
        millis.and_then(|millis| millis.checked_add(self.origin(now_ms))).ok_or_else(|| invalid_time(command))
    }

    pub(super) fn positive_deadline(self, amount: &[u8], now_ms: i64, command: &str) -> Result<i64> {
        let deadline = self.deadline(amount, now_ms, command)?;
        if deadline > self.origin(now_ms) { Ok(deadline) } else { Err(invalid_time(command)) }
    }

    /// The amount for a field may be 0, but not negative.
    pub(super) fn field_deadline(self, amount: &[u8], now_ms: i64, command: &str) -> Result<i64> {
        let deadline = self.deadline(amount, now_ms, command)?;
        if deadline >= self.origin(now_ms) { Ok(deadline) } else { Err(invalid_time(command)) }
    }

    /// An expiry in this unit and from this origin, rounded. `None` for no expiry.
    pub(super) fn of_expiry(self, expires_at_ms: u64, now_ms: i64) -> Option<i64> {
        let millis = (deadline_of(expires_at_ms)? - self.origin(now_ms)).max(0);
        Some(millis / self.unit_ms + i64::from(2 * (millis % self.unit_ms) >= self.unit_ms))
    }
}

fn invalid_time(command: &str) -> Error {
    format!("ERR invalid expire time in '{command}' command").into()
}

/// Writes `entry` with an expiry time, or deletes the key if that time has come.
pub(super) fn put_until(tx: &mut Transaction<'_>, key: &Bytes, entry: Entry, deadline: i64) -> Result<()> {
    if deadline <= tx.now_ms { tx.delete(key) } else { tx.put(key, with_key_expiry(entry, deadline.unsigned_abs())) }
}

fn deadline_of(expires_at_ms: u64) -> Option<i64> {
    (expires_at_ms != 0).then(|| i64::try_from(expires_at_ms).unwrap_or(i64::MAX))
}

/// The options that make a new deadline depend on the current one.
pub(super) struct Condition {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl Condition {
    pub(super) fn parse(mut args: Args<'_>) -> Result<Self> {
        let [nx, xx, gt, lt] = args.flags(["nx", "xx", "gt", "lt"]);
        if let Some(option) = args.rest.first() {
            return Err(format!("ERR Unsupported option {}", excerpt(option)).into());
        }
        ensure(
            !(nx && (xx || gt || lt)),
            Error::new("ERR NX and XX, GT or LT options at the same time are not compatible"),
        )?;
        ensure(!(gt && lt), Error::new("ERR GT and LT options at the same time are not compatible"))?;
        Ok(Self { nx, xx, gt, lt })
    }

    pub(super) fn allows(&self, expires_at_ms: u64, deadline: i64) -> bool {
        !match deadline_of(expires_at_ms) {
            Some(current) => self.nx || (self.gt && deadline <= current) || (self.lt && deadline >= current),
            None => self.xx || self.gt,
        }
    }
}

fn expire(tx: &mut Transaction<'_>, mut args: Args<'_>, time: Time) -> Result<Reply> {
    let (key, amount, condition) = (args.bytes()?, args.bytes()?, Condition::parse(args)?);
    let deadline = time.deadline(amount, tx.now_ms, args.command)?;
    let Some(entry) = tx.get(key)?.filter(|entry| condition.allows(key_expiry(entry), deadline)) else {
        return Ok(Reply::Integer(0));
    };
    put_until(tx, key, entry, deadline)?;
    Ok(Reply::Integer(1))
}

fn ttl(tx: &mut Transaction<'_>, mut args: Args<'_>, time: Time) -> Result<Reply> {
    let Some(entry) = tx.metadata(args.bytes()?)? else { return Ok(Reply::Integer(-2)) };
    Ok(Reply::Integer(time.of_expiry(key_expiry(&entry), tx.now_ms).unwrap_or(-1)))
}

fn persist(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let Some(entry) = tx.get(key)?.filter(|entry| key_expiry(entry) != 0) else { return Ok(Reply::Integer(0)) };
    tx.put(key, with_key_expiry(entry, 0))?;
    Ok(Reply::Integer(1))
}
