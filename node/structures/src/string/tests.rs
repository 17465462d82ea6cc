//! Large strings are compared with Valkey's in `tests/cluster`.

use bytes::Bytes;

use super::{Head, portable};
use crate::mix::Random;
use crate::tests::Database;
use crate::{Kind, Options, head_of, is_orphan, rdb};

const MIB: usize = 1 << 20;
const FAR: u64 = 4_000_000_000;

fn version_2() -> Database {
    let mut database = Database::default();
    database.options = Options::default();
    database
}

fn stored_bytes(database: &Database) -> usize {
    database.memory.entries.iter().map(|(key, entry)| key.len() + entry.value.len()).sum()
}

/// The numbers of live and of orphaned chunk records.
fn chunks(database: &Database) -> (usize, usize) {
    let entries = &database.memory.entries;
    let verdicts: Vec<_> = entries.keys().filter_map(|key| Some(is_orphan(key, entries.get(head_of(key)?)))).collect();
    let orphans = verdicts.iter().filter(|orphan| **orphan).count();
    (verdicts.len() - orphans, orphans)
}

/// The string in the reply to a command.
fn bulk(database: &mut Database, command: &str) -> Bytes {
    let mut program = database.program();
    program.push(&crate::tests::words(command));
    let Ok(effects) = crate::run(&program.encode(), database.now_ms, &mut database.memory);
    let reply = effects.reply;
    assert_eq!(reply[0], b'$', "{}", reply.escape_ascii());
    reply.slice(reply.iter().position(|byte| *byte == b'\n').unwrap() + 1..reply.len() - 2)
}

/// Bytes whose period divides no chunk, with some zeros.
fn pattern(len: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..4099_u32).map(|at| if at % 1000 < 30 { 0 } else { at as u8 }).collect();
    period.repeat(len / period.len() + 1)[..len].to_vec()
}

#[test]
fn heads_and_chunks_have_the_documented_bytes() {
    let mut database = Database::default();
    database.call("SETBIT a 262151 1; SETRANGE a 5 xy; SETRANGE a 99 z");
    assert_eq!(
        database.memory.entries[&b"a"[..]].value,
        &b"\x01\x06\0\x81\x80\x02\0\x07\x05\x02xy\x5c\x01z\x08\x03\0\x01\x01"[..]
    );
    database.call("DEL a; SETRANGE b 8388610 x");
    let records: Vec<_> = database.memory.entries.iter().collect();
    let [(_, head), (key, chunk)] = records[..] else { panic!("{records:?}") };
    let generation = &key[key.len() - 13..key.len() - 5];
    assert_eq!(head.value, [b"\x01\x06\x01\x83\x80\x80\x04", generation, b"\x01\x03"].concat());
    assert!(key.ends_with(b"b\0\0\x08\0") && chunk.value == b"\x02\x01x"[..]);
}

#[test]
fn a_sparse_bitmap_gets_the_replies_of_a_plain_one() {
    const TEMPLATES: [&str; 14] = [
        "SETBIT K @ 1",
        "SETBIT K @ 1",
        "SETBIT K @ 0",
        "BITFIELD K SET i64 @ -1 GET u33 @ INCRBY i5 @ 3 GET u8 9999999",
        "BITFIELD_RO K GET i64 @ GET u3 @",
        "GETBIT K @; STRLEN K; TYPE K; OBJECT ENCODING K",
        "BITCOUNT K; BITCOUNT K @ @ BIT; BITCOUNT K % -%",
        "BITPOS K 0 %; BITPOS K 1 %; BITPOS K 0 @ @ BIT; BITPOS K 1 @ @ BIT; BITPOS K 0 % -1",
        "GETRANGE K % %; MGET K; GETEX K EX 9; TTL K",
        "SETRANGE K % \u{7f}\0text; APPEND K more",
        "BITOP AND K K K; BITOP XOR K K K; BITOP OR K K K",
        "COPY K K REPLACE; RENAME K K",
        "INCR K; INCRBYFLOAT K 1; PFCOUNT K; HGET K f; DUMP K",
        "GETDEL K",
    ];
    let (mut sparse, mut plain, mut random, mut sparse_steps) = (Database::default(), version_2(), Random(7), 0);
    for _ in 0..1500 {
        let mut script = String::new();
        for symbol in TEMPLATES[random.below(TEMPLATES.len())].chars() {
            // Near the boundaries of chunks.
            let bit = (random.below(8) * 8 * 4096 + random.below(160)).saturating_sub(80);
            match symbol {
                'K' => script.push(['a', 'b'][random.below(2)]),
                '@' => script += &bit.to_string(),
                '%' => script += &(bit / 8).to_string(),
                other => script.push(other),
            }
        }
        sparse.call(&script);
        plain.call(&script);
        assert!(sparse.output.replies == plain.output.replies, "{script}");
        sparse_steps += usize::from(sparse.memory.entries.values().any(|entry| entry.kind == Kind::Collection));
        assert!(plain.memory.entries.values().all(|entry| entry.kind == Kind::Plain));
    }
    assert!(sparse_steps > 1000, "{sparse_steps}");
}

#[test]
fn a_bitmap_is_sparse_while_it_is_mostly_zeros() {
    let mut database = Database::default();
    let mut value = vec![0; 6 * MIB];
    database.call_words(&[b"SET", &b"b"[..], &value]);
    assert_eq!(database.call("SETBIT b 50000000 1; SETBIT b 7 1"), ":0 :0");
    assert!(stored_bytes(&database) < 30);
    (value[6_250_000], value[0]) = (0x80, 1);
    assert!(Head::decode(&database.memory.entries[&b"b"[..]].value).unwrap().expand().unwrap() == value);

    value[100..100 + MIB].fill(9);
    database.call_words(&[b"SETRANGE", &b"b"[..], b"100", &value[100..100 + MIB]]);
    assert!(database.memory.entries[&b"b"[..]].value == value);
}

#[test]
fn commands_on_a_bitmap_of_512_mib_cost_what_they_touch() {
    let mut database = Database::default();
    for (script, reply) in [
        (format!("SETBIT b 9 1; EXPIRE b 50; SETBIT b {FAR} 1"), ":0 :1 :0"),
        (format!("SETBIT b {FAR} 1; GETBIT b {FAR}; GETBIT b 77777777; STRLEN b; TTL b"), ":1 :1 :0 :500000001 :50"),
        ("BITCOUNT b; BITCOUNT b 2 -1; BITPOS b 1 2; BITPOS b 0 -1".to_owned(), ":2 :1 :4000000000 :4000000001"),
        ("BITFIELD b SET i64 4294967295 -1 GET u8 3999999996; STRLEN b".to_owned(), "*2 :0 :8 :536870920"),
        ("BITFIELD b SET i64 4294967295 0; BITCOUNT b; TYPE b".to_owned(), "*1 :-1 :2 +string"),
        ("SETRANGE c 300007422 text; APPEND c !; GETRANGE c -6 -1".to_owned(), ":300007426 :300007427 \0text!"),
        ("BITOP OR d b c; BITCOUNT d".to_owned(), ":536870920 :20"),
        ("BITOP AND e d c; BITCOUNT e".to_owned(), ":536870920 :18"),
        ("RENAME b f; COPY f g; GETBIT g 9; TTL g; EXISTS b".to_owned(), "+OK :1 :1 :50 :0"),
    ] {
        assert_eq!(database.call(&script), reply);
        assert!(database.writes <= 8, "{script}");
    }
    assert!(stored_bytes(&database) < 2000);
    assert_eq!(chunks(&database), (12, 2));
    database.call(&format!("SETBIT g {} 1", FAR + 1));
    assert_eq!((database.memory.reads, database.writes), (2, 2));
    for (command, error) in [
        ("GET g", "reply exceeds the limit of 64 MiB"),
        ("INCR g", "not an integer"),
        ("INCRBYFLOAT g 1", "not a valid float"),
        ("PFADD g x", "not a valid HyperLogLog"),
        ("LPUSH g x", "WRONGTYPE"),
        ("APPEND g x", "exceeds maximum allowed size"),
    ] {
        assert!(database.call(command).contains(error), "{command}");
    }
}

#[test]
fn a_large_value_is_written_changed_and_read_whole() {
    let (mut database, mut value) = (Database::default(), pattern(9 * MIB + 5));
    assert_eq!(database.call_words(&[b"SET", &b"k"[..], &value, b"EX", b"9"]), "+OK");
    assert!(bulk(&mut database, "GET k") == value);
    for (offset, patch) in [(4090, vec![0; 9000]), (7, pattern(8 * MIB + 1)), (10 * MIB, vec![1])] {
        database.call_words(&[b"SETRANGE", &b"k"[..], offset.to_string().as_bytes(), &patch]);
        value.resize(value.len().max(offset + patch.len()), 0);
        value[offset..offset + patch.len()].copy_from_slice(&patch);
        assert!(bulk(&mut database, "GETRANGE k 1 -1") == value[1..], "{offset}");
    }
    let head = Head::decode(&database.memory.entries[&b"k"[..]].value).unwrap();
    assert_eq!(head.element_count(), chunks(&database).0 as u64 + 1);
    assert_eq!(database.call("TTL k; SET short 1; BITOP NOT n k; BITOP XOR n n k short"), ":9 +OK :10485761 :10485761");
    assert_eq!(database.call("BITCOUNT n; BITPOS n 0; BITPOS n 0 1"), ":83886085 :2 :83886088");
}

#[test]
fn payloads_of_large_strings_round_trip_and_corrupt_ones_are_refused() {
    let mut database = Database::default();
    database.call_words(&[b"SET", &b"dense"[..], &pattern(8 * MIB + 1)]);
    database
        .call("SETRANGE sparse 9000000 end; SETRANGE sparse 4095 text; SETRANGE sparse 4102 a; SETBIT sparse 32900 1");
    for (key, most) in [("dense", 8 * MIB + 17), ("sparse", 103_000)] {
        let (payload, value) =
            (bulk(&mut database, &format!("DUMP {key}")), bulk(&mut database, &format!("GET {key}")));
        assert!(payload.len() <= most, "{}", payload.len());
        // The general reader decompresses with another implementation.
        let parsed = rdb::parse_value(&payload, 0, true, &mut |_, _| Ok(())).unwrap();
        assert!(parsed == rdb::Value::String(value.clone()));
        assert_eq!(database.call_words(&[b"RESTORE", &b"copy"[..], b"5000", &payload, b"REPLACE"]), "+OK");
        assert!(bulk(&mut database, "GET copy") == value);
        assert!(version_2().call_words(&[b"RESTORE", &b"copy"[..], b"0", &payload]).contains("8 MiB"));

        let mut body = payload[..payload.len() - 10].to_vec();
        body[if key == "dense" { 5 } else { 11 }] ^= 2;
        let reply = database.call_words(&[b"RESTORE", &b"bad"[..], b"0", &rdb::seal(body, 9)]);
        assert_eq!(reply, "-ERR Bad data format");
    }
}

#[test]
fn matches_of_any_distance_are_decompressed_across_pieces() {
    let (mut database, value) = (Database::default(), b"abc\0\0\0\0defghijklmnopq".repeat(420_000));
    let compressed = lzf::compress(&value).unwrap();
    let lengths = [compressed.len(), value.len()].map(|len| [&[0x80][..], &(len as u32).to_be_bytes()].concat());
    let payload = rdb::seal([&[0, 0xc3][..], &lengths.concat(), &compressed].concat(), 9);
    assert_eq!(database.call_words(&[b"RESTORE", &b"k"[..], b"0", &payload]), "+OK");
    assert!(bulk(&mut database, "GET k") == value);
}

#[test]
fn earlier_versions_create_no_head_but_keep_one_up() {
    let mut database = version_2();
    assert!(database.call("SETBIT b 67108864 1").contains("value exceeds the limit of 8 MiB"));
    database.options.is_v3 = true;
    database.call("SETBIT large 67108864 1; SETBIT sparse 400000 1");
    database.is_v2 = false;
    assert_eq!(database.call("APPEND large x; APPEND sparse x; GETRANGE large -1 -1"), ":8388610 :50002 x");
}

#[test]
fn a_key_without_room_for_chunks_holds_8_mib() {
    for (key_bytes, reply) in [(4047, ":8388609"), (4048, "limited to 8 MiB")] {
        let found = Database::default().call(&format!("SETRANGE {} 8388608 x", "k".repeat(key_bytes)));
        assert!(found.contains(reply), "{found}");
    }
}

#[test]
fn the_elements_of_a_large_string_recreate_it() {
    let mut value = vec![0; 9 * MIB];
    value[4000..20_000].copy_from_slice(&pattern(16_000));
    let (value, key, mut database) = (Bytes::from(value), Bytes::from("k"), Database::default());
    let records = portable::create(&key, portable::elements(&value).collect(), 1, b"").unwrap();
    let stored = records[1..].iter().map(|(key, entry)| portable::record_element(key, &entry.value).unwrap());
    let elements: Vec<_> = std::iter::once(portable::first_element(value.len())).chain(stored).collect();
    assert_eq!(Head::decode(&records[0].1.value).unwrap().element_count(), elements.len() as u64);
    database.memory.entries.extend(portable::create(&key, elements.clone(), 2, b"").unwrap());
    assert!(bulk(&mut database, "GET k") == value);

    assert!(portable::create(&key, elements[1..].to_vec(), 3, b"").unwrap_err().contains("first element"));
    assert!(portable::create(&key, elements.clone(), 3, b"k\0").unwrap_err().contains("shard starts"));
    assert!(portable::write_commands(&key, 5000, elements).unwrap_err().contains("within the length"));
}
