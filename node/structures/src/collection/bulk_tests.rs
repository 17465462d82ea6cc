//! Trims by bounds and staged rewrites. Version 1 has neither, and is the reference.

use std::convert::Infallible;

use bytes::Bytes;

use super::tests::load;
use crate::layout::Header;
use crate::mix::Random;
use crate::portable::{Element, Head, Type};
use crate::tests::{Database, NOW_MS, words};
use crate::{Entry, Output, Records, head_of, is_orphan, is_sweep_marker, rdb, run};

/// A store whose transactions have no room, so that all but small changes take the paths of large collections.
struct Cramped(Database);

impl Cramped {
    fn call(&mut self, script: &str) -> Bytes {
        let mut program = self.0.program();
        script.split("; ").for_each(|line| program.push(&words(line)));
        let Ok(effects) = run(&program.encode(), NOW_MS, self);
        self.0.memory.apply(effects.changes);
        Output::decode(effects.reply).replies
    }
}

impl Records for Cramped {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Infallible> {
        self.0.memory.get(key)
    }

    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Infallible> {
        self.0.memory.scan(start, end, reverse, limit)
    }

    fn owns(&self, _: &[u8]) -> bool {
        true
    }

    fn begin_staging(&mut self, key: &[u8]) -> Result<Option<u64>, Infallible> {
        self.0.memory.begin_staging(key)
    }

    fn stage(&mut self, elements: Vec<(Bytes, Bytes)>) -> Result<(), Infallible> {
        self.0.memory.stage(elements)
    }

    fn transaction_bytes(&self) -> Option<usize> {
        Some(0)
    }
}

/// Deletes the orphans, and each trimmed record that is `chosen`. Returns the number of the latter.
fn sweep(database: &mut Database, mut chosen: impl FnMut() -> bool) -> usize {
    let (entries, mut trimmed) = (&mut database.memory.entries, 0);
    let heads: Vec<_> =
        entries.iter().filter(|(key, _)| head_of(key).is_none()).map(|(k, v)| (k.clone(), v.clone())).collect();
    entries.retain(|key, entry| {
        let head = heads.iter().find(|(name, _)| key.starts_with(name)).map(|(_, head)| head);
        if is_orphan(key, head) {
            return false;
        }
        let bounds = head.filter(|_| head_of(key).is_some()).and_then(|head| Head::parse(head.value.clone()));
        let is_doomed = bounds.is_some_and(|bounds| bounds.trimmed_until(key, &entry.value).is_some()) && chosen();
        trimmed += usize::from(is_doomed);
        !is_doomed
    });
    trimmed
}

fn header(database: &Database, key: &str) -> Header {
    Header::decode(&mut database.memory.entries[key.as_bytes()].value.clone()).unwrap()
}

/// Runs each script on a fresh copy, in which `K` is a long key, and compares its replies and those of `reads` with version 1.
fn assert_like_version_1(command: &str, item: &str, scripts: &[(&str, bool)], reads: &str) {
    let key = "k".repeat(1000);
    let expand = |script: &str| script.replace(" K", &format!(" {key}"));
    let mut loaded = Database::v1();
    load(&mut loaded, &expand(command), &expand(item), 3000);
    for (script, stages) in scripts {
        let (mut reference, mut store) = (loaded.clone(), Cramped(loaded.clone()));
        store.0.is_v2 = true;
        let (script_and_reads, reads) = (expand(&format!("{script}; {reads}")), expand(reads));
        assert!(!reference.call(&script_and_reads).contains("-ERR"), "{script}");
        assert!(store.call(&script_and_reads) == reference.output.replies, "{script}");
        assert_eq!(store.0.memory.staged > 0, *stages, "{script}");
        sweep(&mut store.0, || true);
        reference.call(&reads);
        assert!(store.call(&reads) == reference.output.replies, "after a sweep: {script}");
    }
}

#[test]
fn a_long_list_is_trimmed_by_its_bounds_and_edited_by_a_rewrite() {
    let scripts = [
        ("LTRIM K 2000 -2000; LPUSH K a b; RPUSH K c d; RPOP K 3", false),
        ("LPOP K 2000; RPOP K 2000; LINSERT K BEFORE m1010 new; LREM K 0 m1020", false),
        ("LTRIM K 1000 -1000; RENAME K t; RENAME t K", true),
        ("RPUSH K last; LINSERT K AFTER m1400 new; LSET K 5 five", true),
        ("LREM K 0 x", true),
        ("LTRIM K 1200 -1; LREM K -1500 x", true),
        ("LREM K 2 x; LREM K -2 x; LREM K 0 missing", false),
    ];
    assert_like_version_1("RPUSH K", " m# x", &scripts, "LLEN K; LRANGE K 0 -1");
}

#[test]
fn a_long_range_of_a_sorted_set_is_removed_by_a_rewrite() {
    let scripts = [
        ("ZADD K 5 new; ZREMRANGEBYSCORE K -inf (2000; ZADD K 1 m1", true),
        ("ZREMRANGEBYRANK K 1000 -2", true),
        ("ZREMRANGEBYRANK K 1 1500", true),
        ("ZREMRANGEBYLEX K [m1 (m2", true),
        ("ZREMRANGEBYLEX K [m +", false),
        ("ZREMRANGEBYSCORE K 10 20; ZREMRANGEBYRANK K -9 -3; ZREMRANGEBYSCORE K 9000 +inf", false),
        ("ZPOPMIN K 1000; ZMPOP 1 K MAX COUNT 1000", true),
        ("ZPOPMAX K 10", false),
        ("RENAME K t; ZREM t m7; RENAME t K", true),
    ];
    let reads = "ZCARD K; ZRANGE K 0 -1 WITHSCORES; ZMSCORE K m1 m7 m1500 m2500; ZRANGEBYSCORE K -inf +inf LIMIT 0 1";
    assert_like_version_1("ZADD K", " # m#", &scripts, reads);
}

#[test]
fn many_members_of_a_set_are_popped_by_a_rewrite() {
    let (mut store, key) = (Cramped(Database::default()), "k".repeat(1000));
    load(&mut store.0, &format!("SADD {key}"), " m#", 3000);
    let mut members = |script: &str| {
        let replies = String::from_utf8(store.call(&script.replace('K', &key)).into()).unwrap();
        let mut members = Vec::from_iter(replies.lines().filter(|line| line.starts_with('m')).map(str::to_owned));
        members.sort();
        members
    };
    assert!(members("SMEMBERS K") == members("SPOP K 2000; SMEMBERS K"));
    assert_eq!((header(&store.0, &key).len, store.0.memory.staged), (1000, 1000));
}

#[test]
fn a_long_stream_is_trimmed_by_its_bounds_and_loses_groups_by_a_rewrite() {
    let scripts = [
        ("XREADGROUP GROUP g c STREAMS K >; XTRIM K MINID 2001; XDEL K 7; XCLAIM K g d 0 9 2500", false),
        ("XADD K MAXLEN 1500 4000 f v; XTRIM K MAXLEN 1400; XTRIM K MAXLEN ~ 1", false),
        ("XTRIM K MAXLEN 0; XSETID K 5; XADD K 6 f new", true),
        ("XTRIM K MAXLEN 1000; RENAME K t; RENAME t K", true),
        ("XREADGROUP GROUP g c STREAMS K >; XGROUP DESTROY K g; XGROUP CREATE K g 0", true),
        ("XREADGROUP GROUP g d COUNT 9 STREAMS K >; XREADGROUP GROUP g c STREAMS K >; XGROUP DELCONSUMER K g c", true),
    ];
    let reads = "XLEN K; XRANGE K - +; XREVRANGE K + - COUNT 2; XPENDING K g; XINFO GROUPS K; DUMP K";
    assert_like_version_1("XGROUP CREATE K g 0 MKSTREAM", "; XADD K # f v", &scripts, reads);
}

#[test]
fn packed_collections_survive_trims_and_partial_sweeps() {
    for (command, item, steps) in [
        ("RPUSH k", " m#", ["LTRIM k 8000 -2000", "LPUSH k a b c; RPUSH k d e f", "LPOP k 9; LRANGE k 0 -1"]),
        (
            "XGROUP CREATE k g 0 MKSTREAM",
            "; XADD k # f v",
            ["XTRIM k MAXLEN 9000", "XREADGROUP GROUP g c COUNT 5 STREAMS k >; XDEL k 5", "DUMP k"],
        ),
    ] {
        let (mut reference, mut random) = (Database::v1(), Random(1));
        load(&mut reference, command, item, 17_000);
        let mut store = Cramped(reference.clone());
        store.0.is_v2 = true;
        store.call("RENAME k t; RENAME t k");
        let mut swept = 0;
        for script in steps {
            reference.call(script);
            assert!(store.call(script) == reference.output.replies, "{script}");
            let (trimmed, head) =
                (header(&store.0, "k"), Head::parse(store.0.memory.entries[&b"k"[..]].value.clone()).unwrap());
            assert!(trimmed.packed && trimmed.trimmed);
            let prefix = head.record_prefix(b"k").unwrap();
            let records = store.0.memory.entries.iter().filter(|(key, _)| key.starts_with(&prefix));
            let exported =
                records.flat_map(|(key, entry)| head.record_elements(key.slice(prefix.len()..), entry.value.clone()));
            assert_eq!(exported.count(), trimmed.len);
            swept += sweep(&mut store.0, || random.below(2) == 0);
        }
        assert!(swept > 10, "{swept}");
    }
}

#[test]
fn scattered_removals_unpack_a_collection_instead_of_failing() {
    let mut store = Cramped(Database::default());
    load(&mut store.0, "SADD k", &format!(" #{}", "x".repeat(60)), 17_000);
    store.call("RENAME k t; RENAME t k");
    assert!(header(&store.0, "k").packed);
    let members: String = (1..=500).map(|number| format!(" {number}{}", "x".repeat(60))).collect();
    assert_eq!(store.call(&format!("SREM k{members}; SCARD k")), ":500\r\n:16500\r\n");
    assert!(!header(&store.0, "k").packed);
}

#[test]
fn a_long_trim_writes_its_head_and_a_sweep_marker() {
    let mut database = Database::default();
    load(&mut database, "RPUSH l", " m#", 20_000);
    assert_eq!(database.call("LTRIM l 18000 -2; LLEN l"), "+OK :1999");
    assert_eq!((database.memory.reads, database.writes), (1, 2));
    assert_eq!(database.memory.entries.keys().filter(|key| is_sweep_marker(key)).count(), 1);
    let head = &database.memory.entries[&b"l"[..]].value;
    assert!(head.starts_with(b"\x01\x04\x21\xcf\x0f") && head.ends_with(b"\x80\0\0\0\0\0\x46\x50"));
    assert_eq!(sweep(&mut database, || true), 18_001);
}

#[test]
fn bulk_work_is_exempt_from_the_limits_but_a_script_cannot_repeat_it_forever() {
    let (mut database, element) = (Database::default(), Bytes::from(vec![b'x'; 4 << 20]));
    database.call(&format!("RPUSH l{}", " x".repeat(200)));
    database.call_words(&[&b"RPUSH"[..], b"l", &element]);
    // The records share one buffer.
    for entry in database.memory.entries.iter_mut().filter(|(key, _)| key.len() > 1).map(|(_, entry)| entry) {
        entry.value = element.clone();
    }
    assert_eq!(database.call("LREM l 0 missing; LINSERT l BEFORE missing x"), ":0 :-1");
    assert!(database.call("LPOS l missing").contains("limit"));
    let script = "while true do redis.call('LREM', 'l', 0, 'missing') end";
    assert!(database.call_words(&["EVAL", script, "0"]).contains("work limit"));
}

#[test]
fn a_discarded_block_leaves_its_staged_elements_as_orphans() {
    let mut database = Database::default();
    load(&mut database, "RPUSH l", &format!(" {}", "x".repeat(40_000)), 250);
    let before = database.memory.entries.clone();
    database.options.atomic = true;
    database.call("RENAME l new; HSET h f v; HRANDFIELD h -1999000");
    assert!(database.output.refusal.is_some() && database.memory.staged == 250);
    sweep(&mut database, || true);
    assert!(database.memory.entries == before);
}

#[test]
fn a_large_payload_of_any_type_is_restored_without_holding_it() {
    let (padding, long) = ("x".repeat(220), "m".repeat(1500));
    for (command, item, last, reads) in [
        ("RPUSH k", " #%", "LPUSH k first", "LRANGE k 0 -1"),
        ("HSET k", " # #%", "HSET k empty ", "HGETALL k; HGET k 7"),
        ("SADD k", " #%", "SADD k last", "SMEMBERS k; SISMEMBER k last"),
        ("ZADD k", " # #%", "ZADD k -5 @b -5 @a -5 @ 7 @c", "ZRANGE k 0 -1 WITHSCORES; ZPOPMIN k 2; ZPOPMAX k"),
        ("XGROUP CREATE k g 0 MKSTREAM", "; XADD k # f %", "XREADGROUP GROUP g c COUNT 9 STREAMS k >", "DUMP k"),
    ] {
        let (mut source, mut target) = (Database::default(), Database::default());
        load(&mut source, command, &item.replace('%', &padding), 20_000);
        source.call(&last.replace('@', &long));
        source.call("DUMP k");
        let reply = source.output.replies.clone();
        let payload = &reply[reply.iter().position(|byte| *byte == b'\n').unwrap() + 1..reply.len() - 2];
        assert_eq!(target.call_words(&[&b"RESTORE"[..], b"k", b"5000", payload]), "+OK", "{command}");
        assert!(target.memory.staged > 1000 && target.writes < 20 && target.call("PTTL k") == ":5000", "{command}");
        assert!(target.call(reads) == source.call(reads), "{command}");
    }
}

#[test]
fn a_large_payload_with_a_repeated_member_is_refused() {
    let member = |number: u32| Element { name: format!("{:0300}", number % 20_000).into(), ..Element::default() };
    let payload = rdb::dump_collection(Type::Set, (0..=20_000).map(member).collect()).unwrap();
    let mut database = Database::default();
    assert_eq!(database.call_words(&[&b"RESTORE"[..], b"k", b"0", &payload]), "-ERR Bad data format");
    assert_eq!(database.call("EXISTS k"), ":0");
}

#[test]
fn a_large_payload_keeps_the_deadlines_of_its_fields_through_a_rename() {
    let field = |number: u64| {
        let at_ms = [0, NOW_MS - 1, NOW_MS + 1 + number][number as usize % 3];
        Element::field(number.to_string().into(), vec![b'v'; 2000].into(), at_ms)
    };
    let payload = rdb::dump_collection(Type::Hash, (0..3000).map(field).collect()).unwrap();
    let mut database = Database::default();
    assert_eq!(database.call_words(&[&b"RESTORE"[..], b"h", b"0", &payload]), "+OK");
    assert!(database.memory.staged > 3000);
    assert_eq!(database.call("RENAME h k; HLEN k; HPTTL k FIELDS 3 0 1 2"), "+OK :2000 *3 :-1 :-2 :3");
    database.now_ms += 1500;
    assert_eq!(database.call("HLEN k; HEXISTS k 1499; HEXISTS k 1502; HDEL k 2999"), ":1500 :0 :1 :1");
}
