use crate::tests::Database;

#[test]
fn a_pop_takes_from_the_first_key_that_exists() {
    let mut database = Database::resp2().fill(6);
    for (command, reply) in [
        ("BLPOP none l h 0", "*2 l m0"),
        ("BRPOP l 0", "*2 l m5"),
        ("BLMPOP 0 2 none l RIGHT COUNT 2", "*2 l *2 m4 m3"),
        ("BLMOVE l a LEFT LEFT 0; BRPOPLPUSH l a 0; LRANGE a 0 -1", "m1 m2 *2 m2 m1"),
        ("BZPOPMIN none z 0", "*3 z m0 0"),
        ("BZPOPMAX z 0", "*3 z m5 5"),
        ("BZMPOP 0 1 z MIN", "*2 z *1 *2 m1 1"),
    ] {
        assert_eq!(database.call(command), reply);
        assert_eq!(database.output.block, None);
    }
}

#[test]
fn an_empty_pop_asks_to_block_if_its_timeout_is_valid() {
    for (timeout, reply, timeout_ms) in [
        ("0", "_", Some(0)),
        ("0.0001", "_", Some(1)),
        ("1.5", "_", Some(1500)),
        ("-1", "-ERR timeout is negative", None),
        ("0x7FFFFFFFFFFFFF", "-ERR timeout is out of range", None),
        ("soon", "-ERR timeout is not a float or out of range", None),
    ] {
        let mut database = Database::default();
        assert_eq!(database.call(&format!("BLPOP l {timeout}")), reply);
        assert_eq!((database.output.block.map(|block| block.timeout_ms), database.writes), (timeout_ms, 0));
    }
}
