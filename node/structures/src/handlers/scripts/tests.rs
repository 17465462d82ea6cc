use bytes::Bytes;

use crate::tests::{Database, NOW_MS, words};
use crate::{Answer, DeadlineRules, Grant, Publication, is_dynamic, keys, sets_expiry};

fn eval(database: &mut Database, source: &str) -> String {
    database.call_words(&["EVAL", source, "0"])
}

fn answer(database: &mut Database, question: &str, reply: Vec<Bytes>) {
    database.options.answers.push(Answer { database: database.options.database, words: words(question), reply });
}

#[test]
fn a_script_gets_its_keys_and_arguments() {
    let (mut database, source) = (Database::default(), "return {redis.call('set', KEYS[1], ARGV[1]), #KEYS, #ARGV}");
    assert_eq!(database.call_words(&["EVAL", source, "1", "k", "v", "w"]), "*3 +OK :1 :2");
    assert_eq!(database.call("GET k"), "v");
    for (count, cause) in [("2", "greater than"), ("-1", "negative"), ("x", "not an integer")] {
        assert!(database.call_words(&["EVAL", source, count, "k"]).contains(cause), "{count}");
    }
}

#[test]
fn a_function_travels_with_its_library() {
    let call = "f\n#!lua name=l\nredis.register_function('f', function(keys) return redis.call('incr', keys[1]) end)";
    assert_eq!(Database::default().call_words(&["FCALL", call, "1", "k"]), ":1");
    assert_eq!(Database::default().call("FCALL f 0"), "-ERR Function not found");
}

#[test]
fn replies_have_the_shape_of_the_scripts_protocol() {
    let mut database = Database::filled(1);
    for (call, resp2, resp3) in [
        ("'hgetall', 'h'", "*2 m0 0", "%1 m0 0"),
        ("'smembers', 's'", "*1 m0", "~1 m0"),
        ("'zrange', 'z', 0, -1, 'withscores'", "*2 m0 0", "*1 *2 m0 ,0"),
        ("'time'", "*2 1700000000 0", "*2 1700000000 0"),
    ] {
        assert_eq!(eval(&mut database, &format!("return redis.call({call})")), resp2);
        assert_eq!(eval(&mut database, &format!("redis.setresp(3) return redis.call({call})")), resp3);
    }
}

#[test]
fn an_error_keeps_earlier_writes_but_not_those_of_the_failed_call() {
    let mut database = Database::filled(200);
    let reply = eval(&mut database, "redis.call('lpush', 'l', 'x') redis.call('lmove', 'l', 'h', 'left', 'left')");
    assert!(reply.starts_with("-WRONGTYPE"), "{reply}");
    assert_eq!(database.call("LPOP l 2"), "*2 x m0");
}

#[test]
fn a_limit_cannot_be_caught_and_discards_the_whole_script() {
    let long_name = "redis.call('xgroup', 'create', 's', string.rep('g', 2000), 0, 'mkstream')";
    for excess in [long_name, "local s = 'x' while true do s = s .. s end"] {
        let source = format!(
            "redis.call('incr', 'n') redis.call('incr', 'n') redis.call('rpush', 'l', 'x') redis.call('publish', 'c', 'm') \
             pcall(function() {excess} end) return 'caught'"
        );
        let mut database = Database::default();
        let mut program = database.program();
        for words in [words("SET n 5"), vec!["EVAL".into(), source.into(), "0".into()], words("GET n")] {
            program.push(&words);
        }
        let reply = database.run(&program.encode());
        assert!(reply.starts_with("+OK -") && reply.ends_with(" 5"), "{reply}");
        assert_eq!((database.writes, database.output.messages, database.output.ready), (1, vec![], vec![]));
    }
}

#[test]
fn some_calls_are_refused() {
    for (command, call, cause) in [
        ("EVAL", "'nope'", "Unknown Redis command"),
        ("EVAL", "'xload', 'k', 'a', 'b'", "Unknown Redis command"),
        ("EVAL", "'get'", "Wrong number of args"),
        ("EVAL", "'multi'", "not allowed from script"),
        ("EVAL", "'eval', 'return 1', 0", "not allowed from script"),
        ("EVAL_RO", "'del', 'k'", "read-only scripts"),
        ("EVAL_RO", "'publish', 'c', 'm'", "read-only scripts"),
    ] {
        let reply = Database::default().call_words(&[command, &format!("return redis.call({call})"), "0"]);
        assert!(reply.contains(cause), "{call}: {reply}");
    }
}

#[test]
fn each_call_is_checked_against_the_grants() {
    let mut database = Database::default();
    database.call("RPUSH w:list 1");
    database.options.grants =
        Some(vec![Grant { prefix: "r:".into(), writes: false }, Grant { prefix: "w:".into(), writes: true }]);
    for (call, allowed) in [
        ("'get', 'r:1'", true),
        ("'set', 'w:1', 1", true),
        ("'publish', 'w:1', 1", true),
        ("'sort', 'w:list', 'get', 'r:*'", true),
        ("'get', 'x'", false),
        ("'mset', 'w:1', 1, 'r:1', 1", false),
        ("'publish', 'r:1', 1", false),
        ("'sort', 'w:list', 'get', 'x*'", false),
        ("'sort', 'w:list', 'store', 'r:1'", false),
    ] {
        let reply = eval(&mut database, &format!("return redis.call({call})"));
        assert_eq!(!reply.starts_with("-NOPERM"), allowed, "{call}: {reply}");
    }
}

#[test]
fn select_ends_with_the_script() {
    let mut database = Database::default();
    assert_eq!(database.call("EVAL redis.call('select',3)redis.call('set','k',1) 0; EXISTS k"), "_ :0");
    database.options.database = 3;
    assert_eq!(database.call("GET k"), "1");
}

#[test]
fn a_script_wakes_and_publishes_but_never_blocks() {
    let mut database = Database::default();
    eval(&mut database, "redis.call('rpush', 'l', 1) redis.call('spublish', 'c', 'm') redis.call('blpop', 'none', 0)");
    assert_eq!(database.output.messages, [Publication { channel: "c".into(), payload: "m".into(), sharded: true }]);
    assert_eq!((&database.output.ready, &database.output.block), (&words("l"), &None));
    let reply = database.call_words(&[b"EVAL", &b"redis.call('spublish', ARGV[1], 1)"[..], b"0", keys::PREFIX]);
    assert!(reply.contains("reserved"), "{reply}");
}

#[test]
fn each_call_has_its_own_notifications() {
    let mut database = Database::default();
    database.options.events = crate::events::parse(b"KA").unwrap();
    eval(&mut database, "redis.call('set', 'k', 1) redis.pcall('lpush', 'k', 1) redis.call('del', 'k')");
    assert_eq!(database.output.messages.into_iter().map(|message| message.payload).collect::<Vec<_>>(), ["set", "del"]);
}

#[test]
fn deadline_rules_cover_the_calls_of_a_script() {
    let mut database = Database::default();
    let mut program = database.program();
    program.push(&words("EVAL redis.call('setex','k',1,'v') 0"));
    assert!(sets_expiry(&program.encode()));
    database.run(&DeadlineRules { ttl_origin_ms: Some(NOW_MS + 500), refused: None }.apply(program.encode()));
    assert_eq!(database.call("PTTL k"), ":1500");
}

#[test]
fn only_a_dynamic_program_runs_a_script() {
    let mut program = Database::default().program();
    program.push(&words("GET k"));
    assert!(!program.is_dynamic());
    program.push(&words("EVAL_RO return 0"));
    assert!(is_dynamic(&program.encode()) && !program.is_read_only() && !program.adds_data());
    assert!(Database::v1().call("EVAL return 0").starts_with("-ERR"));
}

#[test]
fn a_batch_carries_each_source_once() {
    let mut database = Database::default();
    let mut program = database.program();
    for (letter, number) in [("a", 1), ("b", 2), ("a", 3), ("b", 4)] {
        program.push(&words(&format!("EVAL return'{letter}'..ARGV[1]{} 0 {number}", "-".repeat(1000))));
    }
    assert!(program.size() < 2200);
    assert_eq!(database.run(&program.encode()), "a1 b2 a3 b4");
}

#[test]
fn a_listing_asks_the_front_end_and_includes_the_scripts_changes() {
    let mut database = Database::default();
    database.options.database = 2;
    database.call("MSET a1 1 a2 1 a3 1");
    let source = "redis.call('del', 'a1') redis.call('mset', 'a3', 2, 'b', 1, string.rep('a', 5000), 1) \
                  return {redis.pcall('keys', 'a*'), redis.call('dbsize')}";
    for (question, reply) in [("keys a*", "a1 a2 a3"), ("dbsize", "3")] {
        assert_eq!(eval(&mut database, source), "");
        assert_eq!((database.writes, database.output.question.take()), (0, Some((2, words(question)))));
        answer(&mut database, question, words(reply));
    }
    assert_eq!(eval(&mut database, source), format!("*2 *3 a2 {} a3 :4", "a".repeat(5000)));
}

#[test]
fn a_scan_that_deletes_its_pages_visits_every_key_once() {
    let (mut database, names) = (Database::default(), (0..10_000).map(|n| format!("k{n}")));
    database.call(&format!("MSET {} 1", names.clone().collect::<Vec<_>>().join(" 1 ")));
    answer(&mut database, "keys k*", names.map(Bytes::from).collect());
    let source = "local cursor, seen = 0, 0 repeat \
                    local page = redis.call('scan', tostring(cursor), 'match', 'k*', 'count', 100) \
                    cursor, seen = tonumber(page[1]), seen + #page[2] redis.call('del', unpack(page[2])) \
                  until cursor == 0 return seen";
    assert_eq!(eval(&mut database, source), ":10000");
    assert!(database.memory.entries.is_empty());
}

#[test]
fn listings_respect_types_and_deletions() {
    let mut database = Database::filled(1);
    answer(&mut database, "keys *", words("h l s z"));
    answer(&mut database, "randomkey", words("h"));
    assert_eq!(eval(&mut database, "return redis.call('scan', 0, 'type', 'ZSET')"), "*2 0 *1 z");
    assert_eq!(eval(&mut database, "redis.call('del', 'h', 'l', 'z') return redis.call('randomkey')"), "s");
}
