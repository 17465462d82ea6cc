//! Deadlines of hash fields in every representation: against a model, and their costs in records.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Database, NOW_MS};
use crate::field_expiry::{Deadlines, completed, integer_replies, reclaim_program, shift_program};
use crate::mix::{Random, hash};
use crate::portable::{Element, Head, Type, create, load_command};
use crate::{head_of, is_orphan};

/// The numbers of fields that make a hash inline, external, and packed once it is renamed.
const SIZES: [usize; 3] = [6, 600, 17_000];

fn names(numbers: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<_> = numbers.into_iter().map(|number| format!("m{number}")).collect();
    format!("FIELDS {} {}", names.len(), names.join(" "))
}

/// The hash `h` with the fields `m0`, `m1` and so on.
fn with_hash(len: usize) -> Database {
    let mut database = Database::default();
    let items: String = (0..len).map(|number| format!(" m{number} {number}")).collect();
    assert_eq!(database.call(&format!("HSET t{items}; RENAME t h")), format!(":{len} +OK"));
    let head = database.memory.entries[&b"h"[..]].clone();
    database.memory.entries.retain(|key, _| key.starts_with(b"h") && !is_orphan(key, Some(&head)));
    database
}

fn number_of(database: &mut Database, code: &Bytes) -> u64 {
    database.run(code);
    integer_replies(&database.output.replies).next().unwrap().unwrap()
}

/// Runs one batch.
fn reclaim(database: &mut Database) -> u64 {
    number_of(database, &reclaim_program(&["h".into()]).encode())
}

fn head(database: &Database) -> Head {
    Head::parse(database.memory.entries[&b"h"[..]].value.clone()).unwrap()
}

/// The stored fields, as an export reads them.
fn stored(database: &Database) -> Vec<Element> {
    let (head, entries) = (head(database), &database.memory.entries);
    let Some(prefix) = head.record_prefix(b"h") else { return head.inline_elements() };
    let records = entries.iter().filter(|(key, _)| key.starts_with(&prefix));
    records.flat_map(|(key, entry)| head.record_elements(key.slice(prefix.len()..), entry.value.clone())).collect()
}

/// The names of a full `HSCAN`. `between` runs after each page.
fn scan(database: &mut Database, mut between: impl FnMut(&mut Database)) -> Vec<String> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let reply = database.call(&format!("HSCAN h {cursor} COUNT 50 NOVALUES"));
        let words: Vec<_> = reply.split(' ').map(str::to_owned).collect();
        found.extend_from_slice(&words[3..]);
        cursor.clone_from(&words[1]);
        if cursor == "0" {
            return found;
        }
        between(database);
    }
}

/// By name, the value and the deadline.
type Model = BTreeMap<String, (i64, u64)>;

/// Runs a random command on both.
fn step(random: &mut Random, database: &mut Database, model: &mut Model, len: usize) {
    let (name, at_ms) = (format!("m{}", random.below(len.min(40))), database.now_ms + 1 + random.below(3000) as u64);
    let old = model.get(&name).copied();
    let (line, reply, new) = match (random.below(8), old) {
        (0, _) => (format!("HSET h {name} 5"), i64::from(old.is_none()), Some((5, 0))),
        (1, _) => (format!("HDEL h {name}"), i64::from(old.is_some()), None),
        (2, _) => {
            let (value, at_ms) = old.unwrap_or_default();
            (format!("HINCRBY h {name} 1"), value + 1, Some((value + 1, at_ms)))
        }
        (3, Some((value, at_ms))) => {
            (format!("HPERSIST h FIELDS 1 {name}"), if at_ms == 0 { -1 } else { 1 }, Some((value, 0)))
        }
        (4, _) => (format!("HSETEX h KEEPTTL FIELDS 1 {name} 8"), 1, Some((8, old.unwrap_or_default().1))),
        (5, _) => {
            let new = old.map(|(value, _)| (value, at_ms));
            (format!("HPEXPIREAT h {at_ms} FIELDS 1 {name}"), if old.is_some() { 1 } else { -2 }, new)
        }
        _ => (format!("HSETEX h PXAT {at_ms} FIELDS 1 {name} 7"), 1, Some((7, at_ms))),
    };
    assert_eq!(database.call(&line).trim_start_matches("*1 "), format!(":{reply}"), "{line}");
    model.remove(&name);
    model.extend(new.map(|new| (name, new)));
}

fn compare(database: &mut Database, model: &Model) {
    let expected =
        format!(":{} :{} :{}", model.len(), u8::from(!model.is_empty()), if model.is_empty() { -2 } else { -1 });
    assert_eq!(database.call("HLEN h; EXISTS h; TTL h"), expected);
    if model.is_empty() {
        return;
    }
    let all = database.call("HGETALL h");
    let words: Vec<_> = all.split(' ').skip(1).collect();
    let found: BTreeMap<_, _> = words.chunks(2).map(|pair| (pair[0], pair[1].parse::<i64>().unwrap())).collect();
    assert_eq!(found, model.iter().map(|(name, (value, _))| (name.as_str(), *value)).collect());
    let mut scanned = scan(database, |_| {});
    scanned.sort();
    assert!(scanned.iter().eq(model.keys()));
    let sample = database.call("HRANDFIELD h 3");
    let sample: BTreeSet<_> = sample.split(' ').skip(1).collect();
    assert!(sample.len() == model.len().min(3) && sample.iter().all(|name| model.contains_key(*name)));

    let (head, fields, now_ms) = (head(database), stored(database), database.now_ms);
    let (expired, live): (Vec<_>, Vec<_>) = fields.iter().partition(|field| field.has_expired(now_ms));
    assert_eq!((fields.len() as u64, live.len()), (head.element_count(), model.len()));
    assert!(live.iter().all(|field| model[str::from_utf8(&field.name).unwrap()].1 == field.expires_at_ms));
    if let Some(keys) = head.count_keys(b"h", now_ms) {
        let counts = database.memory.entries.range(keys);
        let counted: u64 = counts.map(|(key, entry)| head.expired_count(key, entry.value.clone(), now_ms)).sum();
        assert_eq!(counted, expired.len() as u64);
    }
    let times = || fields.iter().map(|field| field.expires_at_ms).filter(|at_ms| *at_ms != 0);
    let summary = Deadlines::of_head(&database.memory.entries[&b"h"[..]].value);
    let expected = times().min().zip(times().max()).map(|bounds| (times().count(), bounds));
    assert_eq!(summary.map(|all| (all.fields, (all.earliest_ms, all.latest_ms))), expected);
}

#[test]
fn random_commands_agree_with_a_model_while_time_passes() {
    for (len, rounds) in SIZES.into_iter().zip([300, 30, 3]) {
        let (random, mut database) = (&mut Random(len as u64), with_hash(len));
        let mut model: Model = (0..len).map(|number| (format!("m{number}"), (number as i64, 0))).collect();
        for round in 0..rounds {
            for _ in 0..(600 / rounds) {
                step(random, &mut database, &mut model, len);
                database.now_ms += random.below(12_000 / len.min(200)) as u64;
                model.retain(|_, (_, at_ms)| !(1..=database.now_ms).contains(at_ms));
                if random.below(40) == 0 {
                    reclaim(&mut database);
                }
            }
            if round % 3 == 1 && !model.is_empty() {
                assert_eq!(database.call("RENAME h t; COPY t h; DEL t"), "+OK :1 :1");
            }
            compare(&mut database, &model);
        }
    }
}

#[test]
fn the_key_ends_with_its_last_field_and_keeps_its_own_expiry() {
    for len in [6, 600] {
        let mut database = with_hash(len);
        database.call(&format!("PEXPIRE h 9000; HPEXPIRE h 1000 {}; HPEXPIRE h 2000 FIELDS 1 m1", names(0..len)));
        let ends_in = |database: &Database| database.memory.entries[&b"h"[..]].expires_at_ms.checked_sub(NOW_MS);
        for (script, replies, end) in [
            ("PTTL h", ":9000", Some(2000)),
            ("PEXPIRE h 5000 GT; PEXPIRE h 1500 LT; PTTL h", ":0 :1 :1500", Some(1500)),
            ("PERSIST h; PERSIST h; PTTL h", ":1 :0 :-1", Some(2000)),
            ("COPY h s; SET s v KEEPTTL; PTTL s", ":1 +OK :-1", Some(2000)),
            ("HSET h new 1", ":1", None),
            ("PEXPIRE h 7000 NX; HDEL h new m1; PTTL h", ":1 :2 :7000", Some(1000)),
            ("HPERSIST h FIELDS 1 m0", "*1 :1", Some(7000)),
        ] {
            assert_eq!((database.call(script).as_str(), ends_in(&database)), (replies, end), "{script}");
        }
        database.now_ms += 1000;
        assert_eq!(database.call("HDEL h m0; EXISTS h; HSET h a 1; PTTL h"), ":1 :0 :1 :-1");
    }
}

#[test]
fn reads_do_not_step_over_expired_fields_and_batches_reclaim_them() {
    let len = 5000;
    let mut database = with_hash(len);
    database.call(&format!("HPEXPIRE h 10 {}; HPEXPIRE h 99 {}", names(60..len), names(30..60)));
    database.now_ms += 10;
    for (script, start) in [
        ("HLEN h", ":60"),
        ("HGETALL h", "%60 "),
        ("HRANDFIELD h 5", "*5 "),
        ("HSCAN h 0", "*2 "),
        ("HMGET h m70 m40", "*2 _ 40"),
        ("COPY h copy; HLEN copy; HPTTL copy FIELDS 2 m0 m40", ":1 :60 *2 :-1 :89"),
    ] {
        let replies = database.call(script);
        assert!(replies.starts_with(start) && database.memory.reads < 200, "{script}: {}", database.memory.reads);
    }
    database.now_ms += 99;
    let batches: Vec<_> = std::iter::repeat_with(|| reclaim(&mut database)).take_while(|count| *count > 0).collect();
    assert_eq!((batches.len(), batches.iter().sum::<u64>()), (5, len as u64 - 30));
    assert_eq!(database.memory.entries.keys().filter(|key| head_of(key) == Some(&b"h"[..])).count(), 30);
    assert!(!head(&database).has_deadlines());
}

#[test]
fn sort_and_dump_see_only_live_fields() {
    let mut database = Database::default();
    database.call("RPUSH l a b; HSET a w 1 x 1; HSET b w 0 x 2; HSET c x 1; HPEXPIRE a 5 FIELDS 1 w");
    assert_eq!(database.call("SORT l BY *->w GET *->w"), "*2 0 1");
    database.now_ms += 5;
    assert_eq!(database.call("SORT l BY *->w GET *->w"), "*2 _ 0");
    let payloads = ["a", "c"].map(|key| database.call_words(&["DUMP", key]));
    assert_eq!(payloads[0], payloads[1]);
}

#[test]
fn a_scan_returns_each_field_although_deadlines_come_and_go() {
    let (mut database, mut round) = (with_hash(600), 0);
    let found = scan(&mut database, |database| {
        round += 1;
        let [volatile, others] = [round % 2, 1 - round % 2].map(|first| names((first..600).step_by(2)));
        database.call(&format!("HEXPIRE h 9 {volatile}; HPERSIST h {others}"));
    });
    assert_eq!((found.len(), found.iter().collect::<BTreeSet<_>>().len()), (600, 600));
}

#[test]
fn a_shift_moves_each_deadline_in_its_range_once() {
    for len in [6, 3000] {
        let mut database = with_hash(len);
        database.call(&format!("HPEXPIRE h 9000 {}; HPEXPIRE h 9500 FIELDS 1 m1", names(1..len)));
        database.call("HPEXPIRE h 20000 FIELDS 1 m0");
        let mut from_ms = NOW_MS + 5000;
        while from_ms != 0 {
            let program = shift_program(&"h".into(), &(from_ms..=NOW_MS + 10_000), 1000);
            from_ms = number_of(&mut database, &program.encode());
        }
        let expected = format!("*{len} :20000 :8500{}", " :8000".repeat(len - 2));
        assert_eq!(database.call(&format!("HPTTL h {}", names(0..len))), expected);
    }
}

#[test]
fn an_import_keeps_its_expired_fields_until_its_last_part() {
    for len in [6, 600] {
        let (mut database, key) = (Database::v1(), Bytes::from("h"));
        let field = |number: u64, at_ms| Element::field(format!("m{number}").into(), "v".into(), at_ms);
        let (length, records) = create(&key, Type::Hash, (0..len).map(|number| field(number, 5)), 7, b"").unwrap();
        assert_eq!((length, records[0].1.expires_at_ms), (len, 0));
        assert_eq!(completed(records[0].1.clone(), 9).expires_at_ms, 5);
        database.memory.apply(records.into_iter().map(|(key, entry)| (key, Some(entry))).collect());
        assert_eq!(database.call_words(&load_command(&key, [field(len, NOW_MS + 50)])), ":1");
        assert_eq!((reclaim(&mut database), head(&database).element_count()), (0, len + 1));
        database.call_words(&load_command(&key, []));
        assert_eq!(database.memory.entries[&key].expires_at_ms, NOW_MS + 50);
        assert_eq!(database.call("HGETALL h; TTL h"), format!("%1 m{len} v :-1"));
    }
}

#[test]
fn earlier_program_versions_keep_deadlines_up_but_set_none() {
    let mut database = with_hash(600);
    database.call("HEXPIRE h 5 FIELDS 2 m0 m1");
    database.options.is_v3 = false;
    assert!(database.call("HEXPIRE h 5 FIELDS 1 m2").contains("redis-programs-v3"));
    database.is_v2 = false;
    assert_eq!(database.call("HSET h m0 1; HINCRBY h m1 1; RENAME h t"), ":0 :2 +OK");
    (database.is_v2, database.options.is_v3) = (true, true);
    assert_eq!(database.call("HTTL t FIELDS 3 m0 m1 m2"), "*3 :-1 :5 :-1");
}

#[test]
fn deadlines_have_the_documented_bytes() {
    let (at_ms, key_ms) = (NOW_MS + 7, NOW_MS + 9);
    let (at, script) = (at_ms.to_be_bytes(), format!("HPEXPIREAT h {at_ms} FIELDS 1 m1; PEXPIREAT h {key_ms}"));
    let summary = [&[1][..], &at, &at, &key_ms.to_be_bytes(), &[0]].concat();
    let mut small = with_hash(2);
    small.call(&script);
    let expected = [&b"\x01\x01\x10\x02"[..], &summary, b"\x02m0\x09", &[0; 8], b"0\x02m1\x09", &at, b"1"].concat();
    assert_eq!(small.memory.entries[&b"h"[..]].value, expected);

    let mut large = with_hash(600);
    large.call(&script);
    let entries = large.memory.entries;
    let generation =
        &entries[&b"h"[..]].value.strip_prefix(&[b"\x01\x01\x11\xd8\x04", &summary[..]].concat()[..]).unwrap()[..8];
    let element = |subkey: &[&[u8]]| {
        entries[&[&b"h"[..], &[0; 32], b"\x01TCE", generation, &subkey.concat()].concat()[..]].value.to_vec()
    };
    let bucket = hash(b"m1") >> 11;
    assert_eq!(element(&[b"m", &((1 << 63) | bucket).to_be_bytes()]), [&b"\x02m1\x09"[..], &at, b"1"].concat());
    assert_eq!(element(&[b"t", &at, &bucket.to_be_bytes()]), b"");
    assert_eq!(element(&[b"c", &(at_ms / 1024).to_be_bytes()]), [(at_ms % 1024) as u8, 1]);
}
