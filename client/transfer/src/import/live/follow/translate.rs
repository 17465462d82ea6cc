//! Turns a command of the source into steps for the cluster. Pure.
//!
//! A primary propagates only commands that have changed something, so their conditions held and are dropped. Each deadline becomes a
//! step of its own, because the cluster may have to [hold](super::deadlines) it.

mod emulate;

use bytes::Bytes;
use thermocline_structures::{
    lookup,
    portable::{Element, Type},
    rdb,
};

use super::{
    deadlines::Doubt,
    error::{Error, Result},
    protocol::{Command, number},
    scope::Scope,
    write::{Key, Purpose, Write, decimal, weight},
};

const MALFORMED: &str = "its arguments are invalid";
/// A larger command that adds or removes many elements is divided.
const MAX_COMMAND_BYTES: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A command that sets no deadline.
    Run(Write),
    Delete(Key),
    DeleteFields(Key, Vec<Bytes>),
    Expire(Key, u64),
    ExpireFields {
        key: Key,
        fields: Vec<Bytes>,
        at_ms: u64,
        condition: Option<Condition>,
    },
    /// The previous step has copied a key with its deadlines.
    Inherit {
        from: Key,
        to: Key,
    },
    Doubt(Key, Doubt),
    DropIdempotencyId,
    Flush(u8),
    LoadLibrary(Bytes),
    DeleteLibrary(Bytes),
    FlushLibraries,
    /// Only a snapshot can bring this change.
    Resync(&'static str),
}

impl Step {
    /// Whether a source without writers can cause it.
    pub(super) const fn may_be_expiry(&self) -> bool {
        matches!(self, Self::Delete(_) | Self::DeleteFields(..) | Self::Doubt(..))
    }
}

/// Selects the fields of `HEXPIRE` and its relatives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Nx,
    Xx,
    Gt,
    Lt,
    XxLt,
}

impl Condition {
    fn parse(word: &[u8]) -> Option<Self> {
        let all = [("nx", Self::Nx), ("xx", Self::Xx), ("gt", Self::Gt), ("lt", Self::Lt)];
        all.into_iter().find(|(name, _)| is(word, name)).map(|(_, condition)| condition)
    }

    /// Valkey lets `XX` accompany a comparison.
    const fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Xx, Self::Lt) | (Self::Lt, Self::Xx) => Self::XxLt,
            (Self::Xx, stricter) | (stricter, _) => stricter,
        }
    }

    pub(super) fn holds(self, current_ms: Option<u64>, new_ms: u64) -> bool {
        match self {
            Self::Nx => current_ms.is_none(),
            Self::Xx => current_ms.is_some(),
            Self::Gt => current_ms.is_some_and(|current_ms| new_ms > current_ms),
            Self::XxLt => current_ms.is_some_and(|current_ms| new_ms < current_ms),
            Self::Lt => current_ms.is_none_or(|current_ms| new_ms < current_ms),
        }
    }
}

/// What a write does to the deadline of its key or fields.
#[derive(Clone, Copy)]
enum Expiry {
    Clear,
    Keep,
    At(u64),
}

type Steps = Result<Vec<Step>, &'static str>;

/// Sources before Redis 7 propagate relative TTLs, which count from `now_ms`.
pub(super) fn translate(scope: &Scope, command: &Command, now_ms: u64) -> Result<Vec<Step>> {
    let name = String::from_utf8_lossy(&command.words[0]).to_ascii_lowercase();
    let (args, database) = (&command.words[1..], scope.database(command.database));
    let steps = match (name.as_str(), database) {
        // These change no data. `PFCOUNT` only caches its result.
        ("ping" | "replconf" | "publish" | "spublish" | "script" | "pfcount" | "pfdebug", _) => Ok(Vec::new()),
        ("eval" | "evalsha", _) => Err("the source replicates scripts instead of their effects; use Redis 5 or later"),
        ("flushall", _) => Ok(scope.databases().into_iter().map(|(_, database)| Step::Flush(database)).collect()),
        ("trimslots", _) => Ok(vec![Step::Resync("the source has dropped hash slots")]),
        ("swapdb", _) => swap(scope, args),
        ("function", _) if scope.selected.is_some() => Ok(Vec::new()),
        ("function", _) => function(args),
        ("copy" | "move" | "rename" | "renamenx", _) => relocate(scope, &name, command.database, args),
        (_, None) => Ok(Vec::new()),
        (_, Some(database)) => Translator { scope, database, now_ms }.steps(&name, &command.words),
    };
    steps.map_err(|reason| Error::command(&command.words, reason))
}

fn swap(scope: &Scope, args: &[Bytes]) -> Steps {
    let [Some(one), Some(other)] = args.iter().map(|word| number(word)).collect::<Vec<_>>()[..] else {
        return Err(MALFORMED);
    };
    let matters = one != other && scope.database(one).or_else(|| scope.database(other)).is_some();
    Ok(Vec::from_iter(matters.then_some(Step::Resync("the source has swapped two databases"))))
}

fn function(args: &[Bytes]) -> Steps {
    match args {
        [action, .., source] if is(action, "load") => Ok(vec![Step::LoadLibrary(source.clone())]),
        [action, name] if is(action, "delete") => Ok(vec![Step::DeleteLibrary(name.clone())]),
        [action, ..] if is(action, "flush") => Ok(vec![Step::FlushLibraries]),
        [action, payload, policy @ ..] if is(action, "restore") => {
            let flush = policy.iter().any(|policy| is(policy, "flush")).then_some(Step::FlushLibraries);
            let sources = rdb::parse_libraries(payload).ok_or(MALFORMED)?;
            Ok(flush.into_iter().chain(sources.into_iter().map(Step::LoadLibrary)).collect())
        }
        _ => Err(MALFORMED),
    }
}

/// `COPY`, `MOVE` and `RENAME`, which can cross the edge of the scope.
fn relocate(scope: &Scope, name: &str, database: u64, args: &[Bytes]) -> Steps {
    let [from, second, options @ ..] = args else { return Err(MALFORMED) };
    let (to, to_database) = match name {
        "move" => (from, Some(second)),
        _ => (second, options.windows(2).rfind(|option| is(&option[0], "db")).map(|option| &option[1])),
    };
    let to_database = to_database.map_or(Some(database), |word| number(word)).ok_or(MALFORMED)?;
    let key = |database, name: &Bytes| {
        scope.database(database).map(|database| scope.name(name).map(|name| Key { database, name })).transpose()
    };
    let (from, to) = match (key(database, from)?, key(to_database, to)?) {
        (None, Some(_)) => return Ok(vec![Step::Resync("a key has come from a database that is not imported")]),
        (Some(from), None) if name == "move" => return Ok(vec![Step::Delete(from)]),
        (Some(from), Some(to)) if from != to => (from, to),
        _ => return Ok(Vec::new()),
    };
    let number = decimal(to.database);
    let write = match name {
        "copy" => Write::on(&from, "COPY", [to.name.clone(), "DB".into(), number, "REPLACE".into()]),
        "move" => Write::on(&from, "MOVE", [number]),
        _ => Write::on(&from, "RENAME", [to.name.clone()]),
    };
    // Valkey does not copy the fields that have expired.
    let last = if name == "copy" { Step::Doubt(to.clone(), Doubt::ExpiredFields) } else { Step::Delete(from.clone()) };
    // The cluster may lack a hash of which the source has only expired fields.
    let first = (name == "copy").then(|| Step::Delete(to.clone()));
    Ok(first.into_iter().chain([Step::Run(write), Step::Inherit { from, to }, last]).collect())
}

/// Translates the commands that stay within one database.
struct Translator<'a> {
    scope: &'a Scope,
    database: u8,
    now_ms: u64,
}

impl Translator<'_> {
    fn steps(&self, name: &str, words: &[Bytes]) -> Steps {
        match (name, &words[1..]) {
            ("flushdb", _) => Ok(vec![Step::Flush(self.database)]),
            ("del" | "unlink", keys) => keys.iter().map(|key| self.key(key).map(Step::Delete)).collect(),
            ("delex", [key, ..]) => Ok(vec![Step::Delete(self.key(key)?)]),
            ("set", [key, value, options @ ..]) => self.set(key, value, self.expiry(options)?),
            ("setex", [key, ttl, value]) => self.set(key, value, Expiry::At(self.deadline("ex", ttl)?)),
            ("psetex", [key, ttl, value]) => self.set(key, value, Expiry::At(self.deadline("px", ttl)?)),
            ("msetex", [count, rest @ ..]) => self.set_many(count, rest),
            ("expire" | "expireat" | "pexpire" | "pexpireat", [key, time, ..]) => {
                Ok(vec![Step::Expire(self.key(key)?, self.deadline(unit_of(name), time)?)])
            }
            ("restore" | "restore-asking", [key, ttl, payload, options @ ..]) => {
                self.restore(key, ttl, payload, options)
            }
            ("hexpire" | "hexpireat" | "hpexpire" | "hpexpireat", [key, time, rest @ ..]) => {
                let ((options, fields), at_ms) =
                    (split_list(rest, "fields", 1)?, self.deadline(unit_of(&name[1..]), time)?);
                // The condition held for at least one field.
                let condition = options.iter().filter_map(|word| Condition::parse(word)).reduce(Condition::and);
                let condition = condition.filter(|_| fields.len() > 1);
                let step = Step::ExpireFields { key: self.key(key)?, fields: fields.to_vec(), at_ms, condition };
                Ok(doubt(self.key(key)?, fields).into_iter().chain([step]).collect())
            }
            ("hpersist", [key, _, _, fields @ ..]) => {
                Ok(doubt(self.key(key)?, fields).into_iter().chain(self.run(name, words.to_vec())?).collect())
            }
            ("hsetex", [key, rest @ ..]) => self.set_fields(self.key(key)?, rest),
            ("hsetnx", [key, pair @ ..]) => Ok(vec![Step::Run(Write::on(&self.key(key)?, "HSET", pair.to_vec()))]),
            ("hdel", [key, fields @ ..]) => self.delete_fields(key, fields),
            ("hgetdel", [key, rest @ ..]) => self.delete_fields(key, split_list(rest, "fields", 1)?.1),
            ("xadd" | "xtrim", [key, rest @ ..]) => self.add_and_trim(&words[0], key, rest),
            ("xdelex", [key, rest @ ..]) => self.delete_entries(&words[0], key, None, rest),
            ("xackdel", [key, group, rest @ ..]) => self.delete_entries(&words[0], key, Some(group), rest),
            ("xnack", [key, group, mode, rest @ ..]) => self.release_entries(key, group, mode, rest),
            ("xcfgset" | "xidmprecord", _) => Ok(vec![Step::DropIdempotencyId]),
            ("bitop", [operator, keys @ ..]) if emulate::BIT_OPERATORS.iter().any(|name| is(operator, name)) => {
                self.combine_bits(operator, keys)
            }
            ("zunionstore" | "zinterstore", [_, _, ..]) => self.combine_sorted_sets(name, words),
            ("sort", _) => self.sort(words),
            _ => self.run(name, words.to_vec()),
        }
    }

    fn key(&self, name: &[u8]) -> Result<Key, &'static str> {
        Ok(Key { database: self.database, name: self.scope.name(name)? })
    }

    fn run(&self, name: &str, mut words: Vec<Bytes>) -> Steps {
        let command = lookup(name.as_bytes()).ok_or("Thermocline does not have this command")?;
        if !command.accepts(words.len()) {
            return Err(MALFORMED);
        }
        for at in command.key_positions(&words) {
            words[at] = self.scope.name(&words[at])?;
        }
        let write = |words| Step::Run(Write { database: self.database, words, purpose: Purpose::Change });
        Ok(divide(name, words).into_iter().map(write).collect())
    }

    fn deadline(&self, unit: &str, time: &[u8]) -> Result<u64, &'static str> {
        let millis = number::<i64>(time).ok_or(MALFORMED)?.saturating_mul(if unit.starts_with('p') { 1 } else { 1000 });
        let origin = if unit.ends_with("at") { 0 } else { self.now_ms as i64 };
        Ok(origin.saturating_add(millis).max(1).unsigned_abs())
    }

    /// Reads the options of `SET`, `MSETEX` and `HSETEX`.
    fn expiry(&self, options: &[Bytes]) -> Result<Expiry, &'static str> {
        let (mut options, mut expiry) = (options.iter(), Expiry::Clear);
        while let Some(option) = options.next() {
            match String::from_utf8_lossy(option).to_ascii_lowercase().as_str() {
                "keepttl" => expiry = Expiry::Keep,
                unit @ ("ex" | "px" | "exat" | "pxat") => {
                    expiry = Expiry::At(self.deadline(unit, options.next().ok_or(MALFORMED)?)?);
                }
                "ifeq" | "ifne" | "ifdeq" | "ifdne" => _ = options.next(),
                "nx" | "xx" | "fnx" | "fxx" | "get" => {}
                _ => return Err("it has an unknown option"),
            }
        }
        Ok(expiry)
    }

    fn set(&self, name: &Bytes, value: &Bytes, expiry: Expiry) -> Steps {
        let (key, keep) = (self.key(name)?, matches!(expiry, Expiry::Keep).then(|| "KEEPTTL".into()));
        let mut steps = vec![Step::Run(Write::on(&key, "SET", [value.clone()].into_iter().chain(keep)))];
        if let Expiry::At(at_ms) = expiry {
            steps.push(Step::Expire(key, at_ms));
        }
        Ok(steps)
    }

    fn set_many(&self, count: &[u8], rest: &[Bytes]) -> Steps {
        let split = number::<u32>(count).and_then(|count| rest.split_at_checked(2 * count as usize));
        let ((pairs, options), mut steps) = (split.ok_or(MALFORMED)?, Vec::new());
        for [key, value] in pairs.as_chunks().0 {
            steps.extend(self.set(key, value, self.expiry(options)?)?);
        }
        Ok(steps)
    }

    fn restore(&self, name: &Bytes, ttl: &Bytes, payload: &Bytes, options: &[Bytes]) -> Steps {
        let key = self.key(name)?;
        let mut steps = vec![Step::Delete(key.clone())];
        match expiring_hash(payload) {
            Some(fields) => steps.extend(restore_fields(&key, fields)),
            None => steps.push(Step::Run(Write::on(&key, "RESTORE", ["0".into(), payload.clone()]))),
        }
        if ttl != "0" {
            let unit = if options.iter().any(|option| is(option, "absttl")) { "pxat" } else { "px" };
            steps.push(Step::Expire(key, self.deadline(unit, ttl)?));
        }
        Ok(steps)
    }

    fn set_fields(&self, key: Key, rest: &[Bytes]) -> Steps {
        let (options, pairs) = split_list(rest, "fields", 2)?;
        let expiry = self.expiry(&options)?;
        if matches!(expiry, Expiry::Keep) {
            let list = ["FIELDS".into(), decimal(pairs.len() / 2)].into_iter().chain(pairs.iter().cloned());
            return Ok(vec![Step::Run(Write::on(&key, "HSETEX", ["KEEPTTL".into()].into_iter().chain(list)))]);
        }
        let mut steps = vec![Step::Run(Write::on(&key, "HSET", pairs.to_vec()))];
        if let Expiry::At(at_ms) = expiry {
            let fields = pairs.iter().step_by(2).cloned().collect();
            steps.push(Step::ExpireFields { key, fields, at_ms, condition: None });
        }
        Ok(steps)
    }

    fn delete_fields(&self, name: &Bytes, fields: &[Bytes]) -> Steps {
        let key = self.key(name)?;
        let doubt = (fields.len() > 1).then(|| Step::Doubt(key.clone(), Doubt::DeadlineKeptBy(fields.to_vec())));
        let deletions = parts(fields, 1).into_iter().map(|part| Step::DeleteFields(key.clone(), part.to_vec()));
        Ok(doubt.into_iter().chain(deletions).collect())
    }

    /// Prefixes the patterns. The result is in doubt if they name fields, which may have expired.
    fn sort(&self, words: &[Bytes]) -> Steps {
        let (mut words, mut at, mut reads_fields, mut destination) = (words.to_vec(), 2, false, None);
        while let Some([option, argument]) = words.get_mut(at..at + 2) {
            let is_pattern = is(option, "by") || is(option, "get");
            if is_pattern && argument.contains(&b'*') {
                if self.scope.prefix.contains(&b'*') {
                    return Err("its patterns cannot name keys whose prefix contains *");
                }
                reads_fields |= argument.windows(2).any(|pair| pair == b"->");
                *argument = self.scope.name(argument)?;
            } else if is(option, "store") {
                destination = Some(self.key(argument)?);
            }
            at += if is_pattern || is(option, "store") { 2 } else { 1 };
        }
        let doubt = destination.filter(|_| reads_fields).map(|key| Step::Doubt(key, Doubt::Value));
        Ok(self.run("sort", words)?.into_iter().chain(doubt).collect())
    }
}

/// The fields in a payload of `DUMP`, if it holds a hash of which any has a deadline.
fn expiring_hash(payload: &[u8]) -> Option<Vec<Element>> {
    let mut fields = Vec::new();
    let value = rdb::parse_value(payload, 0, true, &mut |of, element| {
        fields.extend((of == Type::Hash).then_some(element));
        Ok(())
    });
    let has_deadline = fields.iter().any(|field| field.expires_at_ms != 0);
    (has_deadline && matches!(value, Ok(rdb::Value::Collection { .. }))).then_some(fields)
}

fn restore_fields(key: &Key, fields: Vec<Element>) -> Vec<Step> {
    let pairs: Vec<_> = fields.iter().flat_map(|field| [field.name.clone(), field.value.clone()]).collect();
    let writes = parts(&pairs, 2).into_iter().map(|part| Step::Run(Write::on(key, "HSET", part.to_vec())));
    let deadlines = fields.into_iter().filter(|field| field.expires_at_ms != 0).map(|field| Step::ExpireFields {
        key: key.clone(),
        fields: vec![field.name],
        at_ms: field.expires_at_ms,
        condition: None,
    });
    writes.chain(deadlines).collect()
}

/// A command that has changed the deadline of one field also names those that it has skipped.
fn doubt(key: Key, fields: &[Bytes]) -> Option<Step> {
    (fields.len() > 1).then(|| Step::Doubt(key, Doubt::ExpiredAmong(fields.to_vec())))
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// The option of `SET` that has the same unit as `EXPIRE` or one of its relatives.
fn unit_of(command: &str) -> &'static str {
    match command {
        "expire" => "ex",
        "expireat" => "exat",
        "pexpire" => "px",
        _ => "pxat",
    }
}

/// The options around `keyword count element...`, and the elements, of which each has `width` words.
fn split_list<'a>(words: &'a [Bytes], keyword: &str, width: usize) -> Result<(Vec<Bytes>, &'a [Bytes]), &'static str> {
    let at = words.iter().position(|word| is(word, keyword)).ok_or(MALFORMED)?;
    let count = words.get(at + 1).and_then(|count| number::<u32>(count)).ok_or(MALFORMED)?;
    let (elements, after) = words[at + 2..].split_at_checked(width * count as usize).ok_or(MALFORMED)?;
    Ok(([&words[..at], after].concat(), elements))
}

/// Divides a command that treats its elements one by one, since the source accepts larger commands than the cluster.
fn divide(name: &str, words: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let is_flag = |word: &&Bytes| Condition::parse(word).is_some() || is(word, "ch");
    let (head, width) = match name {
        _ if weight(&words) <= MAX_COMMAND_BYTES => return vec![words],
        "mset" => (1, 2),
        "lpush" | "lpushx" | "rpush" | "rpushx" | "sadd" | "srem" | "zrem" | "pfadd" | "xdel" => (2, 1),
        "hset" | "hmset" => (2, 2),
        "zadd" if !is(&words[2], "incr") => (2 + words[2..].iter().take_while(is_flag).count(), 2),
        _ => return vec![words],
    };
    match parts(&words[head..], width)[..] {
        [] | [_] => vec![words.clone()],
        ref parts => parts.iter().map(|part| [&words[..head], part].concat()).collect(),
    }
}

/// Runs of whole elements of `width` words, each about as large as a command may be.
fn parts(mut words: &[Bytes], width: usize) -> Vec<&[Bytes]> {
    let mut parts = Vec::new();
    while !words.is_empty() {
        let mut bytes = 0;
        let fitting = words.chunks(width).take_while(|element| {
            bytes += weight(element);
            bytes <= MAX_COMMAND_BYTES
        });
        let (part, rest) = words.split_at((fitting.count().max(1) * width).min(words.len()));
        parts.push(part);
        words = rest;
    }
    parts
}

#[cfg(test)]
mod tests;
