//! Keyspace notifications: the flags of `notify-keyspace-events`, and the messages that a command's writes cause. Pure.

#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::keys::{self, Listed};
use crate::{Command, Publication};

// Programs and the stored setting contain these bits.
const GENERIC: u16 = 1;
const STRING: u16 = 1 << 1;
const LIST: u16 = 1 << 2;
const SET: u16 = 1 << 3;
const HASH: u16 = 1 << 4;
const SORTED_SET: u16 = 1 << 5;
const EXPIRED: u16 = 1 << 6;
const EVICTED: u16 = 1 << 7;
const STREAM: u16 = 1 << 8;
const MODULE: u16 = 1 << 9;
const NEW: u16 = 1 << 10;
const KEYSPACE: u16 = 1 << 11;
const KEYEVENT: u16 = 1 << 12;
const KEY_MISS: u16 = 1 << 13;
/// No letter sets this bit. It asks a program for the keys that it has changed, and older builds ignore it.
pub const REPORT_CHANGES: u16 = 1 << 15;

/// Follows [`keys::PREFIX`] in the channel of such a report.
const CHANGES_CHANNEL: &[u8] = b"t";
const MAX_REPORTED_CHANGES: usize = 256;

/// In the order in which `CONFIG GET` prints them.
const LETTERS: [(u8, u16); 15] = [
    (b'A', GENERIC | STRING | LIST | SET | HASH | SORTED_SET | EXPIRED | EVICTED | STREAM | MODULE),
    (b'g', GENERIC),
    (b'$', STRING),
    (b'l', LIST),
    (b's', SET),
    (b'h', HASH),
    (b'z', SORTED_SET),
    (b'x', EXPIRED),
    (b'e', EVICTED),
    (b't', STREAM),
    (b'd', MODULE),
    (b'n', NEW),
    (b'K', KEYSPACE),
    (b'E', KEYEVENT),
    (b'm', KEY_MISS),
];

/// The front end's limit on a channel name, which bounds the cost of matching patterns.
const MAX_CHANNEL_BYTES: usize = 1024;

/// An event's class and name.
type Event = (u16, &'static str);

const DEL: Event = (GENERIC, "del");
const EXPIRE: Event = (GENERIC, "expire");

/// Parses a value of `notify-keyspace-events`.
pub fn parse(flags: &[u8]) -> Option<u16> {
    flags.iter().try_fold(0, |events, flag| Some(events | LETTERS.iter().find(|(letter, _)| letter == flag)?.1))
}

/// The canonical value of `notify-keyspace-events`.
pub fn format(mut events: u16) -> String {
    let mut flags = String::new();
    for (letter, bits) in LETTERS {
        if events & bits == bits {
            flags.push(letter.into());
            events &= !bits;
        }
    }
    flags
}

const fn reports(events: u16, class: u16) -> bool {
    events & class != 0 && events & (KEYSPACE | KEYEVENT) != 0
}

/// Whether `expired` events are enabled.
pub const fn reports_expiry(events: u16) -> bool {
    reports(events, EXPIRED)
}

/// Whether `new` events are enabled. They cost a read before each write.
pub(crate) const fn reports_creation(events: u16) -> bool {
    reports(events, NEW)
}

/// The messages for a key that has expired.
pub fn expired(events: u16, database: u8, name: &Bytes) -> Vec<Publication> {
    publications(events, database, name, (EXPIRED, "expired"))
}

/// The messages for a key that was evicted.
pub fn evicted(events: u16, database: u8, name: &Bytes) -> Vec<Publication> {
    publications(events, database, name, (EVICTED, "evicted"))
}

/// The messages for a hash whose expired fields were reclaimed. It `is_gone` if those were its last ones.
pub fn fields_expired(events: u16, database: u8, name: &Bytes, is_gone: bool) -> Vec<Publication> {
    let caused = [(EXPIRED, "hexpired")].into_iter().chain(is_gone.then_some(DEL));
    caused.flat_map(|event| publications(events, database, name, event)).collect()
}

/// Whether an event that a command has noted is one of a hash, and not of a stream.
pub(crate) fn is_of_hash(event: &str) -> bool {
    event.starts_with('h')
}

/// The messages that name the first of a program's changed keys, if it has [`REPORT_CHANGES`].
pub(crate) fn change_reports<'a>(events: u16, changed: impl Iterator<Item = &'a Bytes>) -> Vec<Publication> {
    if events & REPORT_CHANGES == 0 {
        return Vec::new();
    }
    let channel = Bytes::from([keys::PREFIX, CHANGES_CHANNEL].concat());
    let report = |key: &Bytes| Publication { channel: channel.clone(), payload: key.clone(), sharded: false };
    changed.filter(|key| keys::listed(key) != Listed::Internal).take(MAX_REPORTED_CHANGES).map(report).collect()
}

/// Removes the reports of [`REPORT_CHANGES`] from a program's messages, and returns their stored keys.
pub fn take_changes(messages: &mut Vec<Publication>) -> Vec<Bytes> {
    let is_report = |message: &mut Publication| message.channel.strip_prefix(keys::PREFIX) == Some(CHANGES_CHANNEL);
    messages.extract_if(.., is_report).map(|report| report.payload).collect()
}

/// One put or delete of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    pub database: u8,
    pub name: Bytes,
    /// Whether it is a put.
    pub exists: bool,
    /// Whether the put has created the key. Only set if [`reports_creation`].
    pub created: bool,
}

/// The messages of a successful command. `noted` has the keys and names of the events that its words do not imply.
pub(crate) fn messages(
    events: u16,
    command: &Command,
    words: &[Bytes],
    written: &[Written],
    noted: &[(Bytes, &'static str)],
) -> Vec<Publication> {
    let mut caused: Vec<_> = written.iter().filter(|key| key.created).map(|key| (key, (NEW, "new"))).collect();
    let (of_hashes, of_streams): (Vec<_>, Vec<_>) = noted.iter().partition(|(_, event)| is_of_hash(event));
    for (name, event) in of_hashes {
        caused.extend(written.iter().find(|key| key.name == name).map(|key| (key, (HASH, *event))));
    }
    caused.extend(transfer_events(command, words, written).unwrap_or_else(|| {
        let of_key = |key| key_events(command, words, key).into_iter().flatten().map(move |event| (key, event));
        written.iter().flat_map(of_key).collect()
    }));
    let mut messages: Vec<_> =
        caused.into_iter().flat_map(|(key, event)| publications(events, key.database, &key.name, event)).collect();
    if let Some(Written { database, .. }) = written.first() {
        messages.extend(
            of_streams.into_iter().flat_map(|(name, event)| publications(events, *database, name, (STREAM, event))),
        );
    }
    messages
}

/// The events of a command that has a source and a destination. `None` for other commands.
fn transfer_events<'a>(
    command: &Command,
    words: &[Bytes],
    written: &'a [Written],
) -> Option<Vec<(&'a Written, Event)>> {
    let named = |position| written.iter().find(|key| Some(&key.name) == words.get(position));
    let (deleted, put) = (written.iter().find(|key| !key.exists), written.iter().find(|key| key.exists));
    let caused: &[_] = match command.name {
        "rename" | "renamenx" => &[(deleted, (GENERIC, "rename_from")), (put, (GENERIC, "rename_to"))],
        "move" => &[(deleted, (GENERIC, "move_from")), (put, (GENERIC, "move_to"))],
        "smove" => &[(named(1), (SET, "srem")), (deleted, DEL), (named(2), (SET, "sadd"))],
        "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => {
            let pop = if is(words.get(3), "left") { "lpop" } else { "rpop" };
            let push = if is(words.get(4), "right") { "rpush" } else { "lpush" };
            &[(named(2), (LIST, push)), (named(1), (LIST, pop)), (deleted, DEL)]
        }
        _ => return None,
    };
    Some(caused.iter().filter_map(|(key, event)| key.zip(Some(*event))).collect())
}

fn key_events(command: &Command, words: &[Bytes], key: &Written) -> [Option<Event>; 2] {
    let event = own_event(command, words);
    if !key.exists {
        // A removal has emptied the collection. Any other command has only deleted the key.
        let removal = event.filter(|(class, _)| !command.adds_data() && *class != GENERIC);
        return [removal, Some(DEL)];
    }
    let sets_expiry = match command.name {
        "set" => words.iter().skip(3).any(|word| ["ex", "px", "exat", "pxat"].iter().any(|unit| is(Some(word), unit))),
        name => matches!(name, "setex" | "psetex"),
    };
    [event, sets_expiry.then_some(EXPIRE)]
}

/// Most events have the name of their command, and the class of its group.
fn own_event(command: &Command, words: &[Bytes]) -> Option<Event> {
    Some(match command.name {
        "getdel" | "unlink" => DEL,
        "copy" => (GENERIC, "copy_to"),
        "getex" if is(words.get(2), "persist") => (GENERIC, "persist"),
        "getex" | "expireat" | "pexpire" | "pexpireat" => EXPIRE,
        "bitop" | "getset" | "mset" | "msetnx" | "psetex" | "setex" | "setnx" => (STRING, "set"),
        "decr" | "decrby" | "incr" => (STRING, "incrby"),
        "bitfield" => (STRING, "setbit"),
        "pfmerge" => (STRING, "pfadd"),
        "hmset" | "hsetnx" => (HASH, "hset"),
        "hgetdel" => (HASH, "hdel"),
        "hexpire" | "hexpireat" | "hgetex" | "hpersist" | "hpexpire" | "hpexpireat" | "hsetex" => return None,
        "sort" => (LIST, "sortstore"),
        "lpushx" => (LIST, "lpush"),
        "rpushx" => (LIST, "rpush"),
        "blpop" => (LIST, "lpop"),
        "lmpop" | "blmpop" if pops_from(words, "left") => (LIST, "lpop"),
        "lmpop" | "blmpop" | "brpop" => (LIST, "rpop"),
        "bzpopmin" => (SORTED_SET, "zpopmin"),
        "zmpop" | "bzmpop" if pops_from(words, "min") => (SORTED_SET, "zpopmin"),
        "zmpop" | "bzmpop" | "bzpopmax" => (SORTED_SET, "zpopmax"),
        "zadd" if increments(words) => (SORTED_SET, "zincr"),
        "zincrby" => (SORTED_SET, "zincr"),
        "geoadd" => (SORTED_SET, "zadd"),
        "georadius" | "georadiusbymember" => (SORTED_SET, "georadiusstore"),
        "xadd" | "xdel" | "xsetid" | "xtrim" => (STREAM, command.name),
        "xgroup" => {
            let names = ["xgroup-create", "xgroup-delconsumer", "xgroup-destroy", "xgroup-setid"];
            (STREAM, names.into_iter().find(|name| is(words.get(1), name.trim_start_matches("xgroup-")))?)
        }
        "pfcount" => return None,
        name => (class_of(command.group)?, name),
    })
}

fn class_of(group: &str) -> Option<u16> {
    match group {
        "generic" => Some(GENERIC),
        "string" | "bitmap" | "hyperloglog" => Some(STRING),
        "list" => Some(LIST),
        "set" => Some(SET),
        "hash" => Some(HASH),
        "sorted-set" | "geo" => Some(SORTED_SET),
        _ => None,
    }
}

fn is(word: Option<&Bytes>, keyword: &str) -> bool {
    word.is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
}

/// Whether a command that ends with `<end> [COUNT n]` names this end.
fn pops_from(words: &[Bytes], end: &str) -> bool {
    let has_count = words.last().is_some_and(|word| word.iter().all(u8::is_ascii_digit));
    is(words.iter().nth_back(if has_count { 2 } else { 0 }), end)
}

/// Whether `ZADD` has the option `INCR`. The options end at the first score.
fn increments(words: &[Bytes]) -> bool {
    let mut options = words.iter().skip(2).take_while(|word| crate::number::parse_double(word).is_none());
    options.any(|word| is(Some(word), "incr"))
}

fn publications(events: u16, database: u8, key: &Bytes, (class, event): Event) -> Vec<Publication> {
    let event = Bytes::from_static(event.as_bytes());
    [(KEYSPACE, "keyspace", key, &event), (KEYEVENT, "keyevent", &event, key)]
        .into_iter()
        .filter(|(kind, ..)| events & class != 0 && events & kind != 0)
        .map(|(_, kind, subject, payload)| Publication {
            channel: [format!("__{kind}@{database}__:").as_bytes(), subject].concat().into(),
            payload: payload.clone(),
            sharded: false,
        })
        .filter(|publication| publication.channel.len() <= MAX_CHANNEL_BYTES)
        .collect()
}
