use super::{format, parse};
use crate::tests::Database;

/// The messages of a script, each as its channel's last part and its payload.
fn published(database: &mut Database, flags: &str, script: &str) -> String {
    database.options.events = parse(flags.as_bytes()).unwrap();
    database.call(script);
    let texts = database.output.messages.iter().map(|message| {
        let channel = message.channel.escape_ascii().to_string();
        format!("{} {}", channel.split_once("__:").unwrap().1, message.payload.escape_ascii())
    });
    texts.collect::<Vec<_>>().join(", ")
}

#[test]
fn flags_are_printed_in_canonical_form() {
    for (given, printed) in [("", ""), ("KA", "AK"), ("Exg", "gxE"), ("mEdtexzhsl$g", "AEm")] {
        assert_eq!(format(parse(given.as_bytes()).unwrap()), printed);
    }
    assert_eq!(parse(b"Kq"), None);
}

#[test]
fn flags_select_classes_and_channels() {
    for (flags, expected) in [("A", ""), ("KE", ""), ("KEl", "l lpush, lpush l"), ("En", "new a, new l")] {
        assert_eq!(published(&mut Database::default(), flags, "SET a 1; SET a 2; LPUSH l x"), expected);
    }
}

#[test]
fn commands_cause_the_events_of_redis() {
    for (script, expected) in [
        ("SET a ex; SET a 1 EX 5; DECR a; GETEX a PERSIST", "set a, set a, expire a, incrby a, persist a"),
        ("MSET a 1 b 2; GETDEL a; PEXPIRE b 0; UNLINK h none", "set a, set b, del a, del b, del h"),
        ("SREM s none; SET h 1 NX; LPUSH h x; LMOVE l h LEFT LEFT", ""),
        ("RENAME h a; COPY a b; MOVE b 1", "rename_from h, rename_to a, copy_to b, move_from b, move_to b"),
        ("LMOVE l l LEFT RIGHT; BRPOPLPUSH l a 0", "rpush l, lpop l, lpush a, rpop l, del l"),
        ("BLMPOP 0 2 a l LEFT COUNT 2; ZMPOP 1 z MAX", "lpop l, del l, zpopmax z, del z"),
        ("SMOVE s a m0; SINTERSTORE a s", "srem s, del s, sadd a, del a"),
        ("ZADD z 1 incr; ZADD z XX INCR 1 m0; SORT l ALPHA STORE a", "zadd z, zincr z, sortstore a"),
        ("HEXPIRE h 5 FIELDS 2 m0 m0; HPERSIST h FIELDS 1 m0; HPERSIST h FIELDS 1 m0", "hexpire h, hpersist h"),
        ("HSETEX h EX 5 FIELDS 1 a 1; HGETEX h PERSIST FIELDS 1 a", "hset h, hexpire h, hpersist h"),
        ("HSETEX a EX 0 FIELDS 1 a 1; HGETEX h FIELDS 1 m0", "hset a, hexpire a, hexpired a, del a"),
        ("HGETEX h EX 0 FIELDS 1 m0; HSET h a 1; HGETDEL h FIELDS 1 a", "hexpired h, del h, hset h, hdel h, del h"),
        ("XADD x 1 f v; XADD x MAXLEN 1 2 f v", "xadd x, xadd x, xtrim x"),
        ("XGROUP CREATE x g $ MKSTREAM; XREADGROUP GROUP g c STREAMS x >", "xgroup-create x, xgroup-createconsumer x"),
    ] {
        assert_eq!(published(&mut Database::filled(1), "EA", script), expected, "{script}");
    }
}

#[test]
fn a_write_that_drops_an_expired_field_reports_it() {
    for len in [2, 200] {
        let mut database = Database::filled(len);
        database.call("HPEXPIRE h 1 FIELDS 1 m0");
        database.now_ms += 1;
        assert_eq!(published(&mut database, "Eh", "HDEL h m0; HINCRBY h m0 1"), "hexpired h, hincrby h");
    }
}
