//! Collections in element records.

use std::collections::BTreeSet;

use super::Database;
use crate::{head_of, is_orphan};

fn members(reply: &str) -> impl Iterator<Item = String> {
    reply.split(' ').filter(|word| word.starts_with('m')).map(str::to_owned)
}

/// The numbers of live and of orphaned element records.
fn elements(database: &Database) -> (usize, usize) {
    let entries = &database.memory.entries;
    let verdicts: Vec<_> = entries.keys().filter_map(|key| Some(is_orphan(key, entries.get(head_of(key)?)))).collect();
    let orphans = verdicts.iter().filter(|orphan| **orphan).count();
    (verdicts.len() - orphans, orphans)
}

#[test]
fn point_operations_touch_few_records() {
    let mut database = Database::filled(2000);
    for (script, reply) in [
        ("HINCRBY h m1000 1; HDEL h m5; HLEN h", ":1001 :1 :1999"),
        ("SADD s new; SISMEMBER s m9", ":1 :1"),
        ("SADD few m1 x; SINTER s few", ":2 ~1 m1"),
        ("ZRANGEBYSCORE z (1000 +inf LIMIT 1 2", "*2 m1002 m1003"),
        ("ZRANGE z -2 -1; ZREVRANK z m1998; ZCOUNT z -inf +inf", "*2 m1998 m1999 :1 :2000"),
        ("ZPOPMIN z", "*2 m0 ,0"),
        ("ZINCRBY z 0.5 m1000", ",1000.5"),
        ("LPUSH l x; RPOP l; LINDEX l 1000; LTRIM l 0 1998", ":2001 m1999 m999 +OK"),
        ("LTRIM l 5 6; LRANGE l 0 -1", "+OK *2 m4 m5"),
        ("EXPIRE h 10; DEL h s z", ":1 :3"),
    ] {
        assert_eq!(database.call(script), reply);
        assert!(database.memory.reads <= 12 && database.writes <= 4, "{script}");
    }
}

#[test]
fn elements_of_replaced_collections_are_invisible_orphans() {
    assert_eq!(elements(&Database::filled(128)), (0, 0));
    let mut database = Database::filled(200);
    assert_eq!(elements(&database), (1000, 0));
    database.call("HDEL h m1; SPOP s; ZPOPMAX z; ZINCRBY z 7 m1; LREM l 1 m50; LREM l 1 m150");
    assert_eq!(elements(&database), (994, 0));
    assert_eq!(database.call("SET z x; DEL l; RPUSH l x; RENAME h s; HEXISTS s m1; HLEN s"), "+OK :1 :1 +OK :0 :199");
    assert_eq!(elements(&database), (199, 994));
}

#[test]
fn a_scan_returns_each_lasting_member_once_despite_writes() {
    for (scan, write) in [("HSCAN h", "HSET h x# 1"), ("SSCAN s", "SADD s x#"), ("ZSCAN z", "ZINCRBY z -500 m#")] {
        let mut database = Database::filled(300);
        let (mut cursor, mut seen) = (0u64, Vec::new());
        for page in 0.. {
            let reply = database.call(&format!("{scan} {cursor} COUNT 7"));
            cursor = reply.split(' ').nth(1).unwrap().parse().unwrap();
            assert!(database.memory.reads <= 8 && cursor <= 1 << 53);
            seen.extend(members(&reply));
            database.call(&write.replace('#', &page.to_string()));
            if cursor == 0 {
                break;
            }
        }
        assert_eq!((seen.len(), BTreeSet::from_iter(&seen).len()), (300, 300));
    }
}

#[test]
fn sampling_reaches_every_member_and_pops_each_once() {
    let mut database = Database::filled(150);
    let all: BTreeSet<_> = members(&database.call("SMEMBERS s")).collect();
    assert_eq!((0..3000).map(|_| database.call("SRANDMEMBER s")).collect::<BTreeSet<_>>(), all);
    assert_eq!(members(&database.call(&["SPOP s 5"; 30].join("; "))).collect::<BTreeSet<_>>(), all);
    assert_eq!(database.call("EXISTS s"), ":0");
}

#[test]
fn long_keys_and_members_never_make_oversized_keys() {
    let long = "m".repeat(10_000);
    for (key_bytes, is_inline) in [(3018, false), (3019, true), (4096, true)] {
        let (mut database, key) = (Database::default(), "k".repeat(key_bytes));
        let reply =
            database.call(&format!("ZADD {key} 0 {long}c 0 {long}a 0 {long}b; ZREVRANGEBYLEX {key} ({long}c -"));
        assert_eq!(reply.replace(&long, ""), ":3 *2 b a");
        assert_eq!(database.memory.entries.len() == 1, is_inline);
        assert!(database.memory.entries.keys().all(|key| key.len() <= 4096));
    }
}

#[test]
fn a_hash_of_version_3_stays_in_its_head_up_to_512_fields() {
    for (is_v3, len, expected) in [(true, 512, "listpack"), (true, 513, "hashtable"), (false, 129, "hashtable")] {
        let mut database = Database::default();
        database.options.is_v3 = is_v3;
        database.call(&(0..len).fold("HSET h".to_owned(), |command, number| format!("{command} m{number} v")));
        assert_eq!(database.call("OBJECT ENCODING h"), expected, "{len}");
    }
}
