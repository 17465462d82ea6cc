//! Atomicity, watches and limits.

use bytes::Bytes;

use super::{Database, NOW_MS, program, words};
use crate::{Block, Entry, Kind, Output, Publication, Records, check_key, glob_matches, glob_prefix, head_of, run};

/// Has a string under every key, but fails every read of a value, and owns no element keys.
struct Broken;

impl Records for Broken {
    type Error = &'static str;

    fn get(&mut self, _: &[u8]) -> Result<Option<Entry>, Self::Error> {
        Err("disk failure")
    }

    fn metadata(&mut self, _: &[u8]) -> Result<Option<Entry>, Self::Error> {
        Ok(Some(Entry::new(Kind::Plain, Bytes::new(), 0)))
    }

    fn scan(&mut self, _: &[u8], _: &[u8], _: bool, _: usize) -> Result<Vec<(Bytes, Entry)>, Self::Error> {
        Err("disk failure")
    }

    fn owns(&self, key: &[u8]) -> bool {
        head_of(key).is_none()
    }
}

#[test]
fn plain_sets_read_nothing_and_a_failed_read_aborts_the_program() {
    let run = |script| run(&program(0, script).encode(), NOW_MS, &mut Broken).map(|effects| effects.changes.len());
    assert_eq!(run("SET a 1; SET b 1 EX 5; SETEX c 5 1; MSET d 1 e 1; INCR a"), Ok(5));
    assert_eq!(run("EXISTS a; TYPE a; TTL a; SETNX a 1; SET a 1 XX; DEL b"), Ok(2));
    let mut database = Database::default();
    database.call("SET a 1; SET b 1 EX 5; MSET c 1");
    assert_eq!(database.memory.reads, 0);
    assert_eq!(run("SET a 1; GET b"), Err("disk failure"));
}

#[test]
fn a_collection_stays_inline_if_its_element_keys_are_in_another_shard() {
    let script = format!("SET l x PXAT 1; RPUSH l{}; LLEN l", " x".repeat(500));
    let effects = run(&program(0, &script).encode(), NOW_MS, &mut Broken).unwrap();
    assert_eq!(effects.reply, "+OK\r\n:500\r\n:500\r\n");
    assert_eq!(effects.changes.len(), 1);
}

#[test]
fn a_failed_command_changes_nothing_and_later_ones_run() {
    for len in [2, 200] {
        let reply = Database::filled(len).call("LPUSH l first; LMOVE l h LEFT LEFT; LPOP l 2");
        assert!(reply.contains("-WRONGTYPE") && reply.ends_with("*2 first m0"), "{reply}");
    }
}

#[test]
fn a_watch_sees_a_change_to_one_element() {
    let mut database = Database::filled(200);
    let mut watching = program(0, "SET out 1");
    watching.watch("h".into(), Some(database.memory.entries[&b"h"[..]].version));
    watching.watch("absent".into(), None);
    assert_eq!(run(&watching.encode(), NOW_MS, &mut database.memory).unwrap().reply, "+OK\r\n");
    for change in ["HSET h m7 8", "SET absent 1"] {
        let mut changed = database.clone();
        changed.call(change);
        let Ok(effects) = run(&watching.encode(), NOW_MS, &mut changed.memory);
        assert!(effects.reply.is_empty() && effects.changes.is_empty());
    }
}

#[test]
fn each_limit_has_its_own_error() {
    let mut database = Database::v1().fill(1);
    database.call(&format!("SET big {}", "x".repeat(8 << 20)));
    for (script, cause, writes) in [
        ("APPEND big x", "value exceeds", 0),
        ("SETRANGE new 9223372036854775807 x", "value exceeds", 0),
        ("MGET big big big big big big big big big", "memory limit", 0),
        (&["GET big"; 9].join("; "), "reply exceeds", 0),
        ("HRANDFIELD h -1999000 WITHVALUES", "memory limit", 0),
        ("COPY big a; COPY big b; COPY big c; COPY big d", "changes exceed", 3),
        ("SRANDMEMBER s -9223372036854775807", "memory limit", 0),
        ("LCS big big", "work limit", 0),
        ("MSET fine 1  1", "empty key", 0),
        (&format!("SET {} 1", "k".repeat(4097)), "key exceeds", 0),
        (&format!("SET h{}\x01TCE 1", "\0".repeat(32)), "reserved", 0),
        ("SORT l BY weight:*", "does not support", 0),
    ] {
        let reply = database.call(script);
        assert!(reply.contains(cause), "{script}: {reply:.100}");
        assert_eq!(database.writes, writes, "{script}");
    }
    assert!(check_key(b"\xff\xff").is_err() && check_key(b"\xff\xfe").is_ok());
}

#[test]
fn float_increments_are_decimal() {
    for (a, b, sum) in [
        ("0.1", "0.2", "0.3"),
        ("5.0e3", "-5000", "0"),
        ("-.5", "1e-30", "-0.5"),
        ("1e22", "0", "10000000000000000000000"),
    ] {
        assert_eq!(Database::default().call(&format!("SET k {a}; INCRBYFLOAT k {b}")), format!("+OK {sum}"));
    }
}

#[test]
fn globs_match_without_exponential_backtracking() {
    assert!(glob_matches(b"a\\*[^b-d]?*z", b"a*exzz"));
    assert!(!glob_matches(b"a\\*[^b-d]?*z", b"a*cxzz"));
    assert!(!glob_matches(("a*".repeat(100) + "b").as_bytes(), &[b'a'; 1000]));
    assert_eq!(glob_prefix(b"a\\*b[c]*"), b"a*b");
}

#[test]
fn watched_keys_count_as_work() {
    let mut database = Database::default();
    database.call("SETRANGE big 8000000 x");
    let mut watching = program(0, "SET a 1; SET b 1");
    (0..100).for_each(|_| watching.watch("big".into(), Some(1)));
    let Ok(effects) = run(&watching.encode(), NOW_MS, &mut database.memory);
    assert_eq!(String::from_utf8_lossy(&effects.reply).matches("work limit").count(), 2);
    assert!(effects.changes.is_empty() && effects.steps > 2_000_000 && database.memory.reads < 40);
}

#[test]
fn a_search_may_pass_more_data_than_a_read_may_hold() {
    let (mut database, push) = (Database::v1(), format!("RPUSH l {}", "x".repeat(7 << 20)));
    for _ in 0..8 {
        database.call(&push);
    }
    let reply = database.call("LRANGE l 0 -1; RPUSH l last; LPOS l last");
    assert!(reply.contains("memory limit") && reply.ends_with(":9 :8"), "{reply:.200}");
}

#[test]
fn only_a_command_that_adds_data_makes_a_program_add_data() {
    for (script, adds) in
        [("LRANGE l 0 9; ltrim l 10 -1; EXPIRE l 5", false), ("DEL a; SET a 1", true), ("NOPE", false)]
    {
        let program = super::program(1, script);
        assert_eq!((program.adds_data(), !crate::only_deletes(&program.encode())), (adds, adds), "{script}");
    }
}

#[test]
fn a_limit_discards_an_atomic_program_but_another_error_does_not() {
    let mut database = Database::filled(1);
    database.call("SETRANGE big 8388607 x");
    database.options.atomic = true;
    for (script, cause) in [
        (&*format!("SETRANGE {} 8388608 x", "k".repeat(4096)), "limited to 8 MiB"),
        (&["GET big"; 9].join("; "), "reply exceeds"),
        ("HRANDFIELD h -1999000", "memory limit of 64 MiB"),
        ("COPY big a; COPY big b; COPY big c; COPY big d", "changes exceed"),
        ("LCS big big", "work limit"),
    ] {
        assert_eq!((database.call(&format!("DEL l; {script}")).as_str(), database.writes), ("", 0), "{script}");
        assert!(database.output.refusal.take().unwrap().contains(cause), "{script}");
    }
    let reply = database.call("DEL l; INCR h; SETRANGE big 536870912 x");
    assert!(
        reply.starts_with(":1 -WRONGTYPE") && reply.contains("-ERR string exceeds maximum allowed size"),
        "{reply}"
    );
    assert_eq!(database.writes, 1);
}

#[test]
fn the_scale_multiplies_the_budget() {
    let mut database = Database::default();
    database.call("SETRANGE big 8388607 x");
    database.options.scale = 2;
    let reply = database.call(&(0..8).map(|n| format!("COPY big {n}")).collect::<Vec<_>>().join("; "));
    assert_eq!(reply, ":1 ".repeat(7) + "-ERR changes exceed the limit of 64 MiB; write in smaller parts");
    assert!(crate::exceeds_budget(&database.output.replies[7 * b":1\r\n".len()..]));
}

#[test]
fn an_output_survives_encoding_and_replies_alone_stay_plain() {
    let plain = Output { replies: "+OK\r\n".into(), ..Output::default() };
    assert_eq!(plain.clone().encode(), "+OK\r\n");
    let full = Output {
        refusal: Some("ERR no".to_owned()),
        ready: words("a b"),
        messages: vec![Publication { channel: "c".into(), payload: "m".into(), sharded: true }],
        block: Some(Block { timeout_ms: 5, retry: words("blpop a 0") }),
        question: Some((3, words("keys *"))),
        ..plain
    };
    let encoded = full.clone().encode();
    assert_eq!(Output::decode(encoded.clone()), full);
    assert!((1..encoded.len()).all(|len| Output::decode(encoded.slice(..len)).refusal.unwrap().contains("malformed")));
}

#[test]
fn a_script_cannot_catch_a_failed_read() {
    let mut program = Database::default().program();
    program.push(&words("EVAL pcall(redis.pcall,'get','k') 0"));
    assert_eq!(run(&program.encode(), NOW_MS, &mut Broken), Err("disk failure"));
}

#[test]
fn a_string_that_redis_refuses_too_gets_its_error_in_version_2() {
    let command = "SETRANGE a 536870912 x";
    assert!(Database::default().call(command).contains("string exceeds maximum allowed size"));
    assert!(Database::v1().call(command).contains("value exceeds the limit of 8 MiB"));
}
