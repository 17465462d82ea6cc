use super::super::testing::{lines, words};
use super::*;

const NOW_MS: u64 = 100_000;

fn scope(selected: Option<(u64, u8)>) -> Scope {
    Scope { prefix: "p:".into(), selected }
}

fn describe(step: Step) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let key = |key: &Key| format!("{}/{}", key.database, text(&key.name));
    match step {
        Step::Run(write) if write.words[0] == "EVAL" => format!("script {}", text(&write.words[2..].join(&b' '))),
        Step::Run(write) => format!("{}/{}", write.database, lines(std::slice::from_ref(&write)).concat()),
        Step::Delete(of) => format!("delete {}", key(&of)),
        Step::DeleteFields(of, fields) => format!("delete {} {}", key(&of), text(&fields.join(&b','))),
        Step::Expire(of, at_ms) => format!("expire {} {at_ms}", key(&of)),
        Step::ExpireFields { key: of, fields, at_ms, condition } => {
            format!("expire {} {} {at_ms} {condition:?}", key(&of), text(&fields.join(&b',')))
        }
        Step::Inherit { from, to } => format!("inherit {} {}", key(&from), key(&to)),
        Step::Doubt(of, _) => format!("doubt {}", key(&of)),
        Step::Resync(_) => "resync".to_owned(),
        other => format!("{other:?}"),
    }
}

fn translated(scope: &Scope, database: u64, line: &str) -> String {
    match translate(scope, &Command { database, words: words(line) }, NOW_MS) {
        Ok(steps) => steps.into_iter().map(describe).collect::<Vec<_>>().join("; "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn deadlines_become_steps_and_conditions_are_dropped() {
    for (line, expected) in [
        ("SET k v NX GET PXAT 7", "0/SET p:k v; expire 0/p:k 7"),
        ("set k v IFEQ ex KEEPTTL", "0/SET p:k v KEEPTTL"),
        ("SETEX k 2 v", "0/SET p:k v; expire 0/p:k 102000"),
        ("MSETEX 2 a 1 b 2 XX EXAT 3", "0/SET p:a 1; expire 0/p:a 3000; 0/SET p:b 2; expire 0/p:b 3000"),
        ("PEXPIREAT k 9 GT", "expire 0/p:k 9"),
        ("EXPIRE k -500", "expire 0/p:k 1"),
        ("RESTORE k 9 x REPLACE ABSTTL", "delete 0/p:k; 0/RESTORE p:k 0 x; expire 0/p:k 9"),
        ("HSETEX h FNX PXAT 9 FIELDS 2 a 1 b 2", "0/HSET p:h a 1 b 2; expire 0/p:h a,b 9 None"),
        ("HSETEX h FXX KEEPTTL FIELDS 1 a 1", "0/HSETEX p:h KEEPTTL FIELDS 1 a 1"),
        ("HPEXPIREAT h 9 GT FIELDS 1 a", "expire 0/p:h a 9 None"),
        ("HPEXPIREAT h 9 GT FIELDS 2 a b", "doubt 0/p:h; expire 0/p:h a,b 9 Some(Gt)"),
        ("HPEXPIREAT h 9 XX LT FIELDS 2 a b", "doubt 0/p:h; expire 0/p:h a,b 9 Some(XxLt)"),
        ("HGETDEL h FIELDS 2 a b", "doubt 0/p:h; delete 0/p:h a,b"),
    ] {
        assert_eq!(translated(&scope(None), 0, line), expected);
    }
}

#[test]
fn the_commands_of_redis_8_become_those_of_the_cluster() {
    for (line, expected) in [
        ("DELEX k", "delete 0/p:k"),
        ("HSETEX h FIELDS 1 a 1 PXAT 9", "0/HSET p:h a 1; expire 0/p:h a 9 None"),
        ("HPEXPIREAT h 9 FIELDS 1 a NX", "expire 0/p:h a 9 None"),
        ("XADD s KEEPREF IDMP acked 1 MAXLEN 2 3-0 f v", "DropIdempotencyId; 0/XADD p:s MAXLEN 2 3-0 f v"),
        ("XADD s acked maxlen = 2 3-0 f v", "0/XADD p:s 3-0 f v; script 1 p:s XTRIM ACKED MAXLEN 2"),
        ("XTRIM s MINID = 2-0 LIMIT 9 DELREF", "script 1 p:s XTRIM DELREF MINID 2-0; doubt 0/p:s"),
        ("XDELEX s IDS 1 2 DELREF", "script 1 p:s XDELEX DELREF  2"),
        ("XACKDEL s ids IDS 2 1 2", "script 1 p:s XACKDEL KEEPREF ids 1 2"),
        ("XNACK s g FAIL IDS 1 2 RETRYCOUNT 7 force", "script 1 p:s XNACK 7 g FORCE 2"),
        ("ZINTERSTORE z 2 a b AGGREGATE COUNT WEIGHTS 2 3", "script 3 p:z p:a p:b ZINTERSTORE 2 3"),
        ("ZINTERSTORE z 2 aggregate count", "0/ZINTERSTORE p:z 2 p:aggregate p:count"),
    ] {
        assert_eq!(translated(&scope(None), 0, line), expected);
    }
}

#[test]
fn only_deletions_may_come_from_an_idle_source() {
    for (line, expected) in
        [("UNLINK k", true), ("HDEL h a b", true), ("HPERSIST h FIELDS 2 a b", false), ("COPY a b", false)]
    {
        let steps = translate(&scope(None), &Command { database: 0, words: words(line) }, NOW_MS).unwrap();
        assert_eq!(steps.iter().all(Step::may_be_expiry), expected, "{line}");
    }
}

#[test]
fn only_keys_get_the_prefix() {
    for (line, expected) in [
        ("MSET a a b b", "2/MSET p:a a p:b b"),
        ("ZUNIONSTORE z 2 a b WEIGHTS 2 3", "2/ZUNIONSTORE p:z 2 p:a p:b WEIGHTS 2 3"),
        ("XGROUP CREATE s s 0", "2/XGROUP CREATE p:s s 0"),
        ("SORT l BY w* GET # GET h*->f STORE get", "2/SORT p:l BY p:w* GET # GET p:h*->f STORE p:get; doubt 2/p:get"),
        ("RENAMENX a b", "2/RENAME p:a p:b; inherit 2/p:a 2/p:b; delete 2/p:a"),
        ("RENAME a a", ""),
        ("COPY a b DB 3", "delete 3/p:b; 2/COPY p:a p:b DB 3 REPLACE; inherit 2/p:a 3/p:b; doubt 3/p:b"),
        ("XADD s MINID = 5-0 LIMIT 10 6-0 limit 1", "2/XADD p:s MINID = 5-0 6-0 limit 1"),
        ("XTRIM s MAXLEN = 0 LIMIT 1000", "2/XTRIM p:s MAXLEN = 0"),
        ("REPLCONF GETACK *", ""),
    ] {
        assert_eq!(translated(&scope(None), 2, line), expected);
    }
}

#[test]
fn a_selected_database_notices_only_what_concerns_it() {
    for (database, line, expected) in [
        (20, "INCR k", "4/INCR p:k"),
        (0, "INCR k", ""),
        (0, "FLUSHDB", ""),
        (0, "FLUSHALL ASYNC", "Flush(4)"),
        (0, "FUNCTION FLUSH", ""),
        (20, "MOVE k 0", "delete 4/p:k"),
        (20, "COPY k k DB 0", ""),
        (0, "MOVE k 20", "resync"),
        (0, "SWAPDB 0 1", ""),
        (0, "SWAPDB 0 20", "resync"),
    ] {
        assert_eq!(translated(&scope(Some((20, 4))), database, line), expected, "{line}");
    }
}

#[test]
fn a_command_that_cannot_be_applied_is_named_without_its_values() {
    for (line, reason) in [
        ("JSON.SET k $ secret", "does not have this command"),
        ("SET k secret FOREVER", "unknown option"),
        ("EVAL k 0 secret", "instead of their effects"),
        ("HSETEX k secret", "invalid"),
    ] {
        let error = translated(&scope(None), 0, line);
        assert!(error.starts_with("cannot apply") && error.contains(reason) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn a_large_command_is_divided_between_its_elements() {
    let pairs: Vec<Bytes> = (0..40_000).map(decimal).collect();
    let parts = divide("zadd", [words("ZADD z GT CH"), pairs.clone()].concat());
    assert!(parts.len() > 2);
    assert!(parts.iter().all(|part| part.starts_with(&words("ZADD z GT CH")) && part.len() % 2 == 0));
    assert_eq!(parts.iter().flat_map(|part| part[4..].to_vec()).collect::<Vec<_>>(), pairs);
}
