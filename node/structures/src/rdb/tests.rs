//! The files in `tests/fuzz/seeds/rdb` were saved by the servers that they are named after, and hold the same keys.
//! That of Redis 8.8 holds only the types that are new in it.

mod dialects;
mod writing;

use std::collections::BTreeMap;

use super::output::{put_number, put_string};
use super::*;
use crate::stream::Contents;
use crate::tests::{Database, words};

const SERVERS: [&str; 5] = ["redis-6", "redis-7.2", "redis-7.4", "valkey-8", "valkey-9"];

fn saved_by(server: &str) -> Vec<u8> {
    std::fs::read(format!("{}/../../tests/fuzz/seeds/rdb/{server}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn read(file: &[u8], now_ms: u64) -> Result<Vec<(Record, Vec<Element>)>> {
    let (mut reader, mut records, mut elements) = (FileReader::new(file, now_ms)?, Vec::new(), Vec::new());
    while let Some(record) = reader.next_record(&mut |_, element| {
        elements.push(element);
        Ok(())
    })? {
        records.push((record, std::mem::take(&mut elements)));
    }
    Ok(records)
}

/// The keys of a file by `database/name`.
fn keys(file: &[u8], now_ms: u64) -> BTreeMap<String, (Key, Vec<Element>)> {
    let keys = read(file, now_ms).unwrap().into_iter().filter_map(|(record, elements)| match record {
        Record::Key(key) => Some((format!("{}/{}", key.database, text(&key.name)), (key, elements))),
        _ => None,
    });
    keys.collect()
}

/// Abbreviates a run of `x` with its length.
fn text(bytes: &[u8]) -> String {
    if bytes.iter().all(|byte| *byte == b'x') { format!("x{}", bytes.len()) } else { bytes.escape_ascii().to_string() }
}

fn summary((key, elements): &(Key, Vec<Element>)) -> String {
    let of = match &key.value {
        Value::String(value) => return text(value),
        Value::Unsupported(reason) => return reason.to_string(),
        Value::Collection { of, .. } => *of,
    };
    let show = |Element { name, value, score, expires_at_ms }: &Element| match of {
        Type::Hash if *expires_at_ms != 0 => format!("{}={}@{expires_at_ms}", text(name), text(value)),
        Type::Hash => format!("{}={}", text(name), text(value)),
        Type::SortedSet => format!("{}={score}", text(name)),
        _ => text(name),
    };
    let mut shown: Vec<_> = elements.iter().map(show).collect();
    if of != Type::List {
        shown.sort();
    }
    format!("{of:?} {}", shown.join(" "))
}

fn stream_of(server: &str) -> Contents {
    let (_, elements) = keys(&saved_by(server), 0).remove("0/stream").unwrap();
    let items: BTreeMap<_, _> = elements.into_iter().map(|element| (element.name, element.value)).collect();
    Contents::from_items(items.into_iter().collect()).unwrap()
}

/// A file without a checksum.
fn file(records: &[u8]) -> Vec<u8> {
    [b"REDIS0009", records, &[tag::END], &[0; 8]].concat()
}

fn dump(database: &mut Database, key: &str) -> Bytes {
    database.call(&format!("DUMP {key}"));
    let reply = &database.output.replies;
    reply.slice(reply.iter().position(|byte| *byte == b'\n').unwrap() + 1..reply.len() - 2)
}

/// Runs `RESTORE`. The arguments lack the payload.
fn restore(database: &mut Database, arguments: &str, payload: &Bytes) -> String {
    let mut words = words(&format!("RESTORE {arguments}"));
    words.insert(3, payload.clone());
    database.call_words(&words)
}

#[test]
fn every_encoding_of_every_server_yields_the_same_values() {
    for server in SERVERS {
        let keys = keys(&saved_by(server), 0);
        for (key, expected) in [
            ("0/text", "hello"),
            ("3/text", "other"),
            ("0/int8", "-7"),
            ("0/int16", "-300"),
            ("0/int32", "70000"),
            ("0/compressed", "x70"),
            ("0/list", "List a 0 12 13 -1 127 128 -4096 4096 -40000 9000000 -5000000000 x70 x300 b x16378 c x20000"),
            ("0/ints16", "Set -1 2"),
            ("0/ints32", "Set -1 70000"),
            ("0/ints64", "Set -1 5000000000"),
            ("0/set", "Set a b"),
            ("0/large-set", "Set a x70"),
            ("0/hash", "Hash a=1 b=two"),
            ("0/large-hash", "Hash a=x70"),
            ("0/zset", "SortedSet a=1.5 b=-inf c=3"),
            ("0/large-zset", "SortedSet a=0.1 x70=inf"),
        ] {
            assert_eq!(summary(&keys[key]), expected, "{server} {key}");
            assert_eq!(keys[key].0.expires_at_ms, (key == "0/text").then_some(4_102_444_800_000), "{server} {key}");
        }
    }
}

#[test]
fn a_stream_keeps_its_group_and_the_pending_entry_that_was_deleted() {
    for server in SERVERS {
        let Contents { entries, last_id, entries_added, groups, .. } = stream_of(server);
        let wide = words(&format!("b {} c 4", "x".repeat(16_378)));
        assert!(entries == [(1 << 64 | 5, words("a 1")), (3 << 64, wide)], "{server}");
        assert_eq!((last_id, entries_added), (3 << 64, if server == "redis-6" { 2 } else { 3 }));
        assert_eq!((groups[0].last_id, groups[0].entries_read), (last_id, Some(entries_added)));
        let pending: Vec<_> = groups[0].pending.iter().map(|entry| (entry.id >> 64, text(&entry.consumer))).collect();
        assert_eq!(pending, [(2, "ada".to_owned()), (3, "ada".to_owned())]);
    }
}

#[test]
fn expired_hash_fields_are_left_out_and_other_ttls_are_kept() {
    for server in ["redis-7.4", "valkey-9"] {
        let keys = keys(&saved_by(server), 4_000_000_000_000);
        for (key, expected) in [("3/ttls", "3"), ("3/large-ttls", "x70")] {
            assert_eq!(summary(&keys[key]), format!("Hash late=2@4000000000001 never={expected}"), "{server}");
        }
    }
}

#[test]
fn every_truncation_and_every_changed_byte_is_an_error() {
    let file = saved_by("redis-7.4");
    for at in 0..file.len() {
        assert!(matches!(read(&file[..at], 0), Err(Error::Truncated)), "{at}");
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed, 0).is_err(), "{at}");
    }
    assert!(matches!(read(&[&file[..], b"*1\r\n"].concat(), 0), Err(Error::TrailingData)));
}

#[test]
fn reading_continues_after_a_module_value_and_an_oversized_string() {
    let mut records = vec![tag::MODULE, 1, b'm'];
    put_number(&mut records, 0x45e2_5238_df91_2c03);
    records.extend(b"\x02\x07\x03abcd\x04abcdefgh\x05\x02{}\x00");
    // A compressed string of 600 MB, whose bytes are never decompressed.
    records.extend([tag::STRING, 1, b'o', 0xc3]);
    put_number(&mut records, 7_000_000);
    put_number(&mut records, 600_000_000);
    records.extend(vec![0; 7_000_000]);
    records.extend(b"\x00\x01s\x01v");
    let found: Vec<_> = keys(&file(&records), 0).values().map(summary).collect();
    assert_eq!(
        found,
        [Unsupported::Module("ReJSON-RL".to_owned()).to_string(), Unsupported::Oversized.to_string(), "v".to_owned()]
    );
}

#[test]
fn libraries_round_trip() {
    let (Record::Library(source), _) = read(&saved_by("valkey-9"), 0).unwrap().remove(0) else { panic!("no library") };
    assert!(source.starts_with(b"#!lua name=lib\n"));
    for sources in [vec![], vec![source, "other".into()]] {
        assert_eq!(parse_libraries(&dump_libraries(&sources)), Some(sources));
    }
    assert_eq!(parse_libraries(&dump_string(b"v")), None);
}

#[test]
fn an_imported_library_replaces_its_namesake_and_no_other() {
    let source = |library: &str, function: &str| {
        Bytes::from(format!("#!lua name={library}\nredis.register_function('{function}', function() end)"))
    };
    let mut libraries = Libraries::decode(&dump_libraries(&[source("a", "f"), source("b", "g")])).unwrap();
    assert_eq!(libraries.replace(source("c", "G")), Err("ERR Function g already exists".to_owned()));
    assert!(libraries.replace("#!js name=d\n".into()).is_err());
    assert_eq!(libraries.replace(source("a", "F")), Ok(()));
    assert_eq!(libraries.encode(), dump_libraries(&[source("a", "F"), source("b", "g")]));
}

#[test]
fn restore_recreates_a_dumped_key_of_each_type() {
    for len in [3, 300] {
        let mut database = Database::filled(len);
        let mut stream = stream_of("valkey-9");
        stream.last_id = u128::MAX;
        stream.entries.extend((0..len).map(|n| (u128::MAX / 400 * (n as u128 + 1), words(&format!("f{} v", n % 2)))));
        stream.entries_added = 1000;
        let payload = dump_stream(stream).unwrap();
        assert_eq!(restore(&mut database, "x 0", &payload), "+OK");
        assert!(dump(&mut database, "x") == payload);
        for (key, read) in
            [("h", "HGET # m2"), ("s", "SCARD #"), ("z", "ZRANGE # 0 -1 WITHSCORES"), ("l", "LRANGE # 0 -1")]
        {
            let payload = dump(&mut database, key);
            assert_eq!(restore(&mut database, "copy 0 REPLACE", &payload), "+OK");
            assert_eq!(database.call(&read.replace('#', "copy")), database.call(&read.replace('#', key)));
        }
    }
}

#[test]
fn a_payload_carries_the_ttls_of_fields() {
    for len in [3, 300] {
        let mut database = Database::filled(len);
        assert_eq!(database.call("HPEXPIRE h 500 FIELDS 1 m1; HSETEX brief PX 100 FIELDS 1 f v"), "*1 :1 :1");
        let (hash, brief) = (dump(&mut database, "h"), dump(&mut database, "brief"));
        database.now_ms += 200;
        assert_eq!(restore(&mut database, "copy 9000", &hash), "+OK");
        assert_eq!(
            database.call("HPTTL copy FIELDS 2 m1 m2; PTTL copy; HLEN copy"),
            format!("*2 :300 :-1 :9000 :{len}")
        );

        database.options.is_v3 = false;
        assert!(restore(&mut database, "other 0", &hash).contains("redis-programs-v3"));
        database.options.is_v3 = true;
        assert_eq!(restore(&mut database, "copy 0 REPLACE", &brief), "+OK");
        assert_eq!(database.call("EXISTS copy"), ":0");
    }
}

#[test]
fn restore_applies_its_options() {
    let (mut database, payload) = (Database::default(), dump_string(b"v"));
    for (arguments, reply, state) in [
        ("k 500 IDLETIME 1", "+OK", "v :500"),
        ("k 0", "-BUSYKEY Target key name already exists.", "v :500"),
        ("k -1 REPLACE", "-ERR Invalid TTL value, must be >= 0", "v :500"),
        ("k 0 FREQ 1 IDLETIME 1", "-ERR syntax error", "v :500"),
        ("k 1700000000007 ABSTTL REPLACE", "+OK", "v :7"),
        ("k 0 ABSTTL REPLACE", "+OK", "v :-1"),
        ("k 1 ABSTTL REPLACE", "+OK", "_ :-2"),
    ] {
        assert_eq!(restore(&mut database, arguments, &payload), reply, "{arguments}");
        assert_eq!(database.call("GET k; PTTL k"), state, "{arguments}");
    }
}

#[test]
fn an_invalid_payload_leaves_the_key_unchanged() {
    let mut database = Database::filled(2);
    for (payload, error) in [
        (dump_string(b"v").slice(2..), "DUMP payload version or checksum are wrong"),
        (seal(b"\x02\x02\x01a\x01a".to_vec(), 9), "Bad data format"),
        (seal(b"\x02\x00".to_vec(), 9), "Bad data format"),
        (seal(b"\x03\x01\x01a\xfd".to_vec(), 9), "Bad data format"),
        (seal(b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff".to_vec(), 9), "Bad data format"),
        (seal(b"\x16\x01\x01f\x01v".to_vec(), 80), "Bad data format"),
        (seal([&b"\x16\x01\x81"[..], &[0xff; 8], b"\x01f\x01v"].concat(), 12), "Bad data format"),
    ] {
        assert_eq!(restore(&mut database, "h 0 REPLACE", &payload), format!("-ERR {error}"));
        assert_eq!(database.call("HLEN h"), ":2");
    }
}
