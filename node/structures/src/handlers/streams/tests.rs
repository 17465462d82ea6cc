use crate::Protocol;
use crate::tests::{Database, NOW_MS, words};

/// The stream `x` with the entries 1-0 to 5-0 and the group `g`: inline, and in element records.
fn streams() -> [Database; 2] {
    [1, 200].map(|trimmed| {
        let mut database = Database::default();
        database.call(&vec!["XADD x 0-* f v"; trimmed].join("; "));
        database.call("XTRIM x MAXLEN 0; XSETID x 0 ENTRIESADDED 0; XGROUP CREATE x g 0");
        (1..=5).for_each(|ms| assert_eq!(database.call(&format!("XADD x {ms} f v")), format!("{ms}-0")));
        assert_eq!(database.memory.entries.len() == 1, trimmed == 1);
        database
    })
}

/// Runs the steps a second apart. Replies leave out the fields of entries.
fn check(steps: &[(&str, &str)]) {
    for mut database in streams() {
        for (script, reply) in steps {
            assert_eq!(database.call(script).replace(" *2 f v", ""), *reply, "{script}");
            database.now_ms += 1000;
        }
    }
}

#[test]
fn ids_only_grow() {
    let too_small = "-ERR The ID specified in XADD is equal or smaller than the target stream top item";
    check(&[
        ("XADD x 5-* f v; XADD x * f v; XADD x * f v", &format!("5-1 {NOW_MS}-0 {NOW_MS}-1")),
        ("XTRIM x MAXLEN 0; TYPE x; XADD x 9 f v", &format!(":8 +stream {too_small}")),
        (&format!("XSETID x 9000000000000-{}; XADD x 9000000000000-* f v", u64::MAX), &format!("+OK {too_small}")),
        ("XADD x * f v", "9000000000001-0"),
        ("XADD y NOMKSTREAM * f v; XTRIM y MAXLEN 0; EXISTS y", "_ :0 :0"),
    ]);
}

#[test]
fn ranges_skip_deleted_and_trimmed_entries() {
    check(&[
        ("XRANGE x (1 (4-0; XREVRANGE x + - COUNT 1; XRANGE x 4 2", "*2 *2 2-0 *2 3-0 *1 *2 5-0 *0"),
        ("XDEL x 1 3 3 9; XRANGE x - 4", ":2 *2 *2 2-0 *2 4-0"),
        ("XTRIM x MINID 5; XLEN x; XREAD STREAMS x y 0 0", ":2 :1 %1 x *1 *2 5-0"),
    ]);
}

#[test]
fn an_approximate_trim_removes_whole_batches() {
    let mut database = Database::default();
    database.call(&["XADD x * f v"; 450].join("; "));
    assert_eq!(database.call("XTRIM x MAXLEN ~ 351; XTRIM x MAXLEN ~ 9 LIMIT 150"), ":0 :100");
    assert_eq!(database.call("XTRIM x MAXLEN 280; XTRIM x MAXLEN ~ 9"), ":70 :230");
    database.call(&vec![format!("XADD large MAXLEN ~ 2 * f {}", "v".repeat(100_000)); 5].join("; "));
    assert_eq!(database.call("XLEN large"), ":2");
}

#[test]
fn an_entry_is_pending_for_one_consumer_until_it_is_acknowledged() {
    check(&[
        ("XREADGROUP GROUP g a COUNT 2 STREAMS x >", "%1 x *2 *2 1-0 *2 2-0"),
        ("XREADGROUP GROUP g b COUNT 1 STREAMS x x > >", "%2 x *1 *2 3-0 x *1 *2 4-0"),
        ("XREADGROUP GROUP g c NOACK STREAMS x >; XPENDING x g", "%1 x *1 *2 5-0 *4 :4 1-0 4-0 *2 *2 a 2 *2 b 2"),
        ("XDEL x 3; XREADGROUP GROUP g b STREAMS x 0", ":1 %1 x *2 *2 3-0 _ *2 4-0"),
        ("XACK x g 1 1 3 5; XPENDING x g - + 9", ":2 *2 *4 2-0 a :4000 :1 *4 4-0 b :1000 :2"),
        ("XGROUP SETID x g 0; XREADGROUP GROUP g c COUNT 2 STREAMS x >", "+OK %1 x *2 *2 1-0 *2 2-0"),
        ("XGROUP DELCONSUMER x g b; XPENDING x g", ":1 *4 :2 1-0 2-0 *1 *2 c 2"),
        ("XGROUP DESTROY x g; XGROUP CREATE x g $; XPENDING x g; XINFO CONSUMERS x g", ":1 +OK *4 :0 _ _ _ *0"),
    ]);
}

#[test]
fn claims_take_idle_entries_and_drop_deleted_ones() {
    check(&[
        ("XREADGROUP GROUP g a COUNT 4 STREAMS x >", "%1 x *4 *2 1-0 *2 2-0 *2 3-0 *2 4-0"),
        ("XCLAIM x g b 1001 1; XCLAIM x g b 1000 1 1 5", "*0 *1 *2 1-0"),
        ("XDEL x 2; XAUTOCLAIM x g c 1500 - COUNT 2 JUSTID", ":1 *3 4-0 *1 3-0 *1 2-0"),
        ("XCLAIM x g c 0 5 FORCE JUSTID IDLE 7 RETRYCOUNT 9", "*1 5-0"),
        ("XPENDING x g - + 9 c", "*2 *4 3-0 c :2000 :1 *4 5-0 c :1007 :9"),
        ("XPENDING x g IDLE 4000 - + 9", "*2 *4 1-0 b :4000 :2 *4 4-0 a :5000 :1"),
    ]);
}

#[test]
fn the_lag_counts_the_entries_left_to_read() {
    for mut database in streams() {
        let read = "XREADGROUP GROUP g a COUNT 1 STREAMS x >";
        for (script, lag) in [(read, ":4"), ("XTRIM x MINID 3", ":3"), (read, ":2"), ("XDEL x 4", "_"), (read, ":0")] {
            assert!(database.call(&format!("{script}; XINFO GROUPS x")).ends_with(&format!("lag {lag}")), "{script}");
        }
    }
}

#[test]
fn a_blocked_read_retries_from_the_id_that_was_last() {
    let [mut database, _] = streams();
    database.protocol = Protocol::Resp2;
    assert_eq!(database.call("XREAD BLOCK 70 COUNT 1 STREAMS y x $ $"), "*-1");
    let block = database.output.block.take().unwrap();
    database.call("XADD x 6 f v; XADD x 7 f v");
    assert_eq!((block.timeout_ms, &database.output.ready), (70, &words("x")));
    assert_eq!(database.call_words(&block.retry), "*1 *2 x *1 *2 6-0 *2 f v");
}

#[test]
fn a_waiting_consumer_stays_seen_and_its_retries_write_nothing() {
    let [mut database, _] = streams();
    database.call("XREADGROUP GROUP g a STREAMS x >");
    database.now_ms += 9000;
    database.call("XREADGROUP GROUP g a BLOCK 60000 STREAMS x >");
    let block = database.output.block.take().unwrap();
    assert!(database.output.ready.is_empty());
    database.now_ms += 9000;
    assert_eq!((database.call_words(&block.retry).as_str(), database.writes), ("_", 0));
    assert!(database.call("XINFO CONSUMERS x g").ends_with("idle :9000 inactive :18000"));
}

#[test]
fn names_that_look_like_options_hide_no_keys() {
    let command = words("XREADGROUP GROUP streams streams COUNT 1 STREAMS a streams > >");
    assert_eq!(crate::lookup(b"xreadgroup").unwrap().keys(&command), words("a streams"));
}

#[test]
fn the_longest_names_fit_under_the_longest_key_with_elements() {
    let (mut database, key, name) = (Database::default(), "k".repeat(3018), "n".repeat(1015));
    database.call(&format!("XADD {key} 1 f {}; XGROUP CREATE {key} {name} 0", "v".repeat(9000)));
    assert_eq!(database.call(&format!("XGROUP CREATECONSUMER {key} {name} {name}")), ":1");
    assert!(database.call(&format!("XGROUP CREATECONSUMER {key} {name} {name}n")).ends_with("limit of 1015 bytes"));
}
