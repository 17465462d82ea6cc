//! The encodings of old servers, of Redis 8, and of Redis's forks.

use super::*;
use crate::rdb::output::Listpack;

const LATE_MS: u64 = 4_102_444_800_000;

fn listpack(strings: &[&str]) -> Vec<u8> {
    let (mut listpack, mut out) = (Listpack::default(), Vec::new());
    strings.iter().for_each(|string| listpack.string(string.as_bytes()));
    listpack.finish(&mut out);
    out
}

fn summaries(file: &[u8]) -> Vec<String> {
    keys(file, 0).values().map(summary).collect()
}

/// A zipmap with a padded value, and one whose length takes five bytes.
fn zipmap() -> Vec<u8> {
    let mut value = vec![tag::HASH_ZIPMAP];
    put_string(&mut value, &[&b"\x02\x01a\x01\x021..\x01b\xfe\x2c\x01\0\0\0"[..], &[b'x'; 300], b"\xff"].concat());
    value
}

#[test]
fn a_file_of_redis_8_8_is_read_past_the_types_that_are_not_supported() {
    let keys = keys(&saved_by("redis-8.8"), 0);
    assert_eq!(summary(&keys["0/text"]), "hello");
    assert_eq!(keys["0/array"].0.value, Value::Unsupported(Unsupported::Array));
    assert_eq!(keys["0/vectors"].0.value, Value::Unsupported(Unsupported::Module("vectorset".to_owned())));
    for (name, dropped, items) in [("0/idempotent", &[Dropped::IdempotencyIds][..], 3), ("0/released", &[], 10)] {
        assert_eq!((&keys[name].0.dropped[..], keys[name].1.len()), (dropped, items), "{name}");
    }
}

#[test]
fn a_released_entry_stays_pending_and_is_claimed_at_once() {
    let mut database = Database::default();
    assert_eq!(restore(&mut database, "s 0", &seal(saved_by("redis-8.8-stream"), 14)), "+OK");
    assert_eq!(database.call("XAUTOCLAIM s g bob 1000000 0 JUSTID"), "*3 0-0 *1 2-1 *0");
    assert_eq!(database.call("XPENDING s g"), "*4 :3 1-1 3-1 *2 *2 ada 2 *2 bob 1");
}

#[test]
fn every_encoding_of_a_hash_yields_its_fields() {
    let mut absolute = vec![tag::REDIS_HASH_TTLS_PRE_RELEASE, 3];
    for (expires_at_ms, field) in [(0, b"\x01a\x011"), (LATE_MS, b"\x01b\x012"), (1, b"\x01c\x013")] {
        put_number(&mut absolute, expires_at_ms);
        absolute.extend(field);
    }
    let triples = listpack(&["a", "1", "0", "b", "2", &LATE_MS.to_string(), "c", "3", "1"]);
    let (names, values) = (listpack(&["a", "b"]), listpack(&["7", "1", "2"]));
    for (value, expected) in [
        (zipmap(), "Hash a=1 b=x300"),
        (absolute, "Hash a=1 b=2@4102444800000"),
        ([&[tag::REDIS_HASH_LISTPACK_TTLS_PRE_RELEASE][..], &triples].concat(), "Hash a=1 b=2@4102444800000"),
        ([&[tag::REDIS_HASH_TEMPLATE_LISTPACK, 0][..], &names, &values].concat(), "Hash a=1 b=2"),
        ([&[tag::REDIS_HASH_TEMPLATE_LISTPACK_REF][..], &values].concat(), "Hash a=1 b=2"),
        (b"\x1f\x01\x02\x01a\x01b\xc0\x01\xc0\x02".to_vec(), "Hash a=1 b=2"),
        (b"\x20\x07\xc0\x01\xc0\x02".to_vec(), "Hash a=1 b=2"),
    ] {
        let template = b"\xf2\x07\x02\x01a\x01b";
        let file = file(&[&template[..], &value[..1], b"\x01h", &value[1..]].concat());
        assert_eq!(summary(&keys(&file, 1000)["0/h"]), expected, "type {}", value[0]);
    }
    assert!(matches!(read(&file(b"\x20\x01h\x07"), 0), Err(Error::Corrupt("hash template"))));
}

#[test]
fn opcodes_without_data_are_passed_over() {
    // Slot sizes, the two of Redis Enterprise, and a module's record without values.
    let opcodes = b"\xf4\x01\x02\x03\x6b\x40\x43\x79\x05\xf7\x01\x02\x01\x00";
    let records = read(&file(&[&opcodes[..], b"\x00\x01k\x01v"].concat()), 0).unwrap();
    assert!(matches!(&records[..], [(Record::Key(key), _)] if key.name == "k"));
    let records = read(&file(b"\xf7\x01\x02\x01\x05\x01d\x00"), 0).unwrap();
    assert!(matches!(records[..], [(Record::ModuleData(_), _)]));
}

#[test]
fn opcode_243_is_key_metadata_in_redis_and_a_slot_migration_in_valkey() {
    let metadata = |flags: u8| [&[tag::REDIS_KEY_METADATA, 1, flags][..], b"key\x02\x05\x00"].concat();
    let keys = keys(&file(&[&metadata(0)[..], b"\x00\x01a\x01v\x00\x01b\x01v"].concat()), 0);
    assert_eq!((&keys["0/a"].0.dropped[..], keys["0/b"].0.dropped.len()), (&[Dropped::KeyMetadata][..], 0));

    let payload = |flags| seal([&metadata(flags)[..], b"\x00\x01v"].concat(), 13);
    assert_eq!(restore(&mut Database::default(), "k 0", &payload(1)), "+OK");
    assert!(restore(&mut Database::default(), "k 0", &payload(0)).contains("needs a module"));

    let valkey = [&b"VALKEY080\xf3\x03job\x02\x01\x02\x05\x06\x00\x01k\x01v\xff"[..], &[0; 8]].concat();
    assert!(matches!(read(&valkey, 0).unwrap()[..], [(Record::SlotImport, _), (Record::Key(_), _)]));
}

#[test]
fn an_unknown_type_is_named_whatever_follows_it() {
    assert!(matches!(read(b"REDIS0099\x63\x80\xff\xff\xff\xff", 0), Err(Error::UnknownType(99))));
    assert!(matches!(read(b"VALKEY081\x17", 0), Err(Error::UnknownType(23))));
    assert!(matches!(read(b"REDIS0010\xf6", 0), Err(Error::PreRelease(_))));
    assert!(matches!(read(b"{\"key\":\"k\"}", 0), Err(Error::Signature)));
    let reply = restore(&mut Database::default(), "k 0", &seal(vec![99], 20));
    assert!(reply.starts_with("-ERR Bad data format: the RDB type or opcode 99 is unknown"), "{reply}");
}

#[test]
fn the_end_mark_of_a_diskless_transfer_may_follow_the_checksum() {
    let marked = |bytes: usize| [file(b"\x00\x01k\x01v"), vec![b'a'; bytes]].concat();
    assert_eq!(summaries(&marked(40)), ["v"]);
    for bytes in [39, 41] {
        assert!(matches!(read(&marked(bytes), 0), Err(Error::TrailingData)));
    }
}

#[test]
fn only_version_3_restores_what_earlier_nodes_refuse() {
    // A stream without entries or groups, whose stored length is 5.
    let miscounted = vec![tag::STREAM_1, 0, 5, 9, 0, 0];
    for (body, length, expected) in
        [(zipmap(), "HLEN k", ":2"), (saved_by("redis-8.8-stream"), "XLEN k", ":3"), (miscounted, "XLEN k", ":0")]
    {
        let (mut database, payload) = (Database::default(), seal(body, 14));
        database.options.is_v3 = false;
        assert!(restore(&mut database, "k 0", &payload).starts_with("-ERR"));
        database.options.is_v3 = true;
        assert_eq!(restore(&mut database, "k 0", &payload), "+OK");
        assert_eq!(database.call(length), expected);
    }
}
