//! Packed collections, rewrites and tombstones.

use std::collections::BTreeSet;
use std::convert::Infallible;

use bytes::Bytes;

use crate::layout::Header;
use crate::mix::Random;
use crate::tests::{Database, NOW_MS, words};
use crate::{Entry, Records, run};

/// Enough for a copy to be packed.
const PACKED_LEN: usize = 17_000;

/// Repeats `item` after `command`, with `#` counting from 1 to `len`.
pub(super) fn load(database: &mut Database, command: &str, item: &str, len: usize) {
    for start in (0..len).step_by(1000) {
        let items: String = (start + 1..=len.min(start + 1000)).map(|n| item.replace('#', &n.to_string())).collect();
        assert!(!database.call(&format!("{command}{items}")).contains("ERR"));
    }
}

fn is_packed(database: &Database, key: &str) -> bool {
    Header::decode(&mut database.memory.entries[key.as_bytes()].value.clone()).unwrap().packed
}

/// Replaces each `#` with a random number, each `@` with one number, and `%` with padding that is sometimes long.
fn expand(random: &mut Random, template: &str) -> String {
    let same = random.below(PACKED_LEN);
    let part = |symbol| match symbol {
        '#' => random.below(PACKED_LEN + 500).to_string(),
        '@' => same.to_string(),
        '%' => "x".repeat([0, 0, 50, 1500, 7000][random.below(5)]),
        other => other.to_string(),
    };
    template.chars().map(part).collect()
}

/// Runs random commands and then the `last` ones on a packed `k`, and in version 1, which never packs or rewrites.
fn assert_packing_is_invisible(command: &str, item: &str, templates: &[&str], last: &str) {
    let mut plain = Database::v1();
    load(&mut plain, command, item, PACKED_LEN);
    let mut packed = plain.clone();
    packed.is_v2 = true;
    assert_eq!(packed.call("RENAME k t; RENAME t k"), "+OK +OK");
    assert!(is_packed(&packed, "k") && !is_packed(&plain, "k") && packed.writes < PACKED_LEN / 20);
    let random = &mut Random(1);
    for round in 0..=300 {
        let template = if round < 300 { templates[random.below(templates.len())] } else { last };
        let script = expand(random, template);
        let reply = packed.call(&script);
        assert!(reply == plain.call(&script) && !reply.contains("ERR"), "round {round}: {template}");
    }
    for (key, entry) in packed.memory.entries.iter_mut().filter(|(key, _)| key.len() > 1) {
        let mut torn = entry.value.to_vec();
        torn.iter_mut().skip(random.below(key.len())).take(1).for_each(|byte| *byte = random.next() as u8);
        entry.value = torn.into();
    }
    // Corrupt runs may cause errors, but no panic.
    packed.call(&expand(random, &templates.join("; ")));
}

#[test]
fn a_packed_hash_replies_like_a_plain_one() {
    let templates = [
        "HSET k m# v% n#% w n@ 1 n@ 2; HGET k n@",
        "HDEL k m# m@ m@ n#; HMGET k m@ m# n#",
        "HSCAN k #00000000000 COUNT 300",
    ];
    assert_packing_is_invisible("HSET k", " m# #", &templates, "HLEN k; HGETALL k");
}

#[test]
fn a_packed_sorted_set_replies_like_a_plain_one() {
    let templates = [
        "ZADD k # m# -# n# #0 o# 500 %a# 16000 %b#",
        "ZPOPMIN k 7; ZPOPMAX k 7; ZREM k m# m#",
        "ZRANGEBYSCORE k (# # LIMIT 3 300; ZREVRANGEBYSCORE k # (# LIMIT 3 300",
        "ZINCRBY k 0.5 m@; ZSCORE k m@; ZCOUNT k @ @.9; ZRANGE k -3 -1",
    ];
    let last =
        "ZREMRANGEBYSCORE k 12000 13000; ZREMRANGEBYSCORE k -inf 9500; ZRANGE k 0 -1 WITHSCORES; ZSCAN k 0 COUNT 9999";
    assert_packing_is_invisible("ZADD k", " # m#", &templates, last);
}

#[test]
fn a_packed_list_replies_like_a_plain_one() {
    let templates = [
        "LPUSH k a% b#; RPUSH k c% d#",
        "LPOP k 40; RPOP k 40; LMOVE k k RIGHT LEFT",
        "LSET k 300 pivot; LINSERT k BEFORE pivot v%; LREM k 1 pivot; LRANGE k 0 400",
        "LTRIM k 5 -5; LINDEX k #; LRANGE k -300 -2",
    ];
    assert_packing_is_invisible("RPUSH k", " m#", &templates, "LRANGE k 0 -1");
}

#[test]
fn a_packed_stream_replies_like_a_plain_one() {
    let templates = [
        "XADD k MINID 400 * f v%; XDEL k # #",
        "XREADGROUP GROUP g c# COUNT 50 STREAMS k >; XACK k g # # # #; XPENDING k g",
        "XRANGE k # # COUNT 200; XREVRANGE k # # COUNT 200",
        "XAUTOCLAIM k g d 0 # COUNT 5; XREADGROUP GROUP g d STREAMS k 0",
    ];
    let last = "XINFO GROUPS k; XGROUP DESTROY k g; XTRIM k MAXLEN 9000; XRANGE k - +";
    assert_packing_is_invisible("XGROUP CREATE k g 0 MKSTREAM", "; XADD k # f v", &templates, last);
}

#[suite::slow]
#[test]
fn a_hash_of_300_000_fields_is_swapped_and_read_within_the_lowest_limits() {
    let mut database = Database::default();
    load(&mut database, "HSET new", " field:# value:#", 300_000);
    database.options.atomic = true;
    assert_eq!(database.call("HSET live old 1; DEL live; RENAME new live; HGET live field:7"), ":1 :1 +OK value:7");
    assert!(database.writes < 5000);
    assert!(database.call("HGETALL live").starts_with("%300000 "));
}

#[suite::slow]
#[test]
fn half_of_300_000_members_are_removed_within_the_lowest_limits() {
    let mut database = Database::default();
    load(&mut database, "ZADD z", " # member:#", 300_000);
    assert_eq!(database.call("COPY z packed"), ":1");
    for key in ["z", "packed"] {
        assert_eq!(database.call(&format!("ZREMRANGEBYSCORE {key} 0 150000; ZCARD {key}")), ":150000 :150000");
        assert_eq!(database.call(&format!("ZSCORE {key} member:9; ZPOPMIN {key}")), "_ *2 member:150001 ,150001");
    }
}

#[test]
fn a_large_trim_writes_only_the_rest() {
    let mut database = Database::default();
    load(&mut database, "RPUSH l", " m#", 40_000);
    assert_eq!(database.call("LTRIM l 20000 -2; LLEN l; LPOP l; RPOP l"), "+OK :19999 m20001 m39999");
    assert!(database.writes < 200);
    load(&mut database, "XGROUP CREATE x g 0 MKSTREAM", "; XADD x # f v", 20_000);
    assert_eq!(database.call("XTRIM x MAXLEN 1"), ":19999");
    assert!(database.writes < 10);
    assert_eq!(database.call("XREADGROUP GROUP g c STREAMS x >"), "%1 x *1 *2 20000-0 *2 f v");
}

/// A store that never compacts, and counts the tombstones that scans step over.
#[derive(Default)]
struct Uncompacted {
    database: Database,
    tombstones: BTreeSet<Bytes>,
    skipped: usize,
}

impl Uncompacted {
    fn call(&mut self, line: &str) {
        let mut program = self.database.program();
        program.push(&words(line));
        let Ok(effects) = run(&program.encode(), NOW_MS, self);
        assert!(!effects.reply.starts_with(b"-"), "{line}: {:?}", effects.reply);
        self.tombstones
            .extend(effects.changes.iter().filter(|change| change.1.is_none()).map(|change| change.0.clone()));
        self.database.memory.apply(effects.changes);
    }
}

impl Records for Uncompacted {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Infallible> {
        self.database.memory.get(key)
    }

    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Infallible> {
        let found = self.database.memory.scan(start, end, reverse, limit)?;
        let mut covered = Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end);
        if let Some((last, _)) = found.get(limit - 1) {
            *(if reverse { &mut covered.start } else { &mut covered.end }) = last.clone();
        }
        self.skipped += self.tombstones.range(covered).count();
        Ok(found)
    }

    fn owns(&self, _: &[u8]) -> bool {
        true
    }
}

#[test]
fn the_tombstones_that_a_queue_skips_do_not_grow_with_its_history() {
    const LEN: usize = 150;
    const ROUNDS: usize = 6000;
    for (add, take, most_per_round) in [
        ("ZADD k 0 m$", "ZPOPMIN k", 3 * LEN),
        ("ZADD k # m$", "ZPOPMIN k", 3 * LEN),
        ("SADD k m$", "SPOP k", LEN),
        ("RPUSH k a b", "LPOP k 2", 0),
        (
            "XADD x MAXLEN 150 $ f v; XREADGROUP GROUP g c STREAMS x >",
            "XACK x g $; XPENDING x g; XRANGE x - + COUNT 1",
            0,
        ),
    ] {
        let (mut store, random) = (Uncompacted::default(), &mut Random(1));
        store.call("XGROUP CREATE x g 0 MKSTREAM");
        for round in 1..=ROUNDS {
            for (script, number) in [(add, round), (take, round.saturating_sub(LEN))] {
                let script = expand(random, script).replace('$', &format!("{number:05}"));
                script.split("; ").filter(|_| number > 0).for_each(|line| store.call(line));
            }
        }
        assert!(store.skipped / ROUNDS <= most_per_round, "{add}: {}", store.skipped / ROUNDS);
    }
}
