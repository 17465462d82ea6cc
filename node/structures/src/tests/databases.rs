//! Databases, unusual key names, and the commands on keys of any type.

use bytes::Bytes;

use super::{Database, NOW_MS, words};
use crate::keys::{self, Listed, MAX_NAME_BYTES, PREFIX};
use crate::{check_key, elements_start, head_of};

fn names() -> Vec<Bytes> {
    let short = [&b""[..], b"\0", b"a", b"ab", b"\xff", b"\xff\xfe\xff\xff\xff", b"\xff\xff", b"\xff\xffx", PREFIX];
    let long = [2900, 2901, 4096, 4097, MAX_NAME_BYTES].map(|len| vec![b'a'; len].into());
    let reserved = [elements_start(b"a"), keys::stored(1, &"a".into()), keys::system(b"f")];
    short.map(Bytes::from).into_iter().chain(long).chain(reserved).collect()
}

#[test]
fn stored_keys_are_fixed() {
    let prefix = 0xfffe_ffff_9c54_4352_e107_b65d_832a_d901_u128.to_be_bytes();
    assert_eq!(keys::stored(0, &"a".into()), "a");
    assert_eq!(keys::stored(1, &"a".into()), [&prefix[..], b"\x01ka"].concat());
    assert_eq!(keys::stored(15, &vec![b'a'; 2900].into()).len(), 2918);
    assert!(keys::stored(15, &vec![b'a'; 2901].into())[16..].starts_with(b"\x0fh\x60\xa8\x6c\x27"));
}

#[test]
fn every_name_has_its_own_valid_key_in_each_database() {
    let mut database = Database::default();
    for (index, name) in [0, 1, 15].into_iter().flat_map(|index| names().into_iter().map(move |name| (index, name))) {
        database.options.database = index;
        assert_eq!(database.call_words(&[&b"INCR"[..], &name]), ":1");
        let key = keys::stored(index, &name);
        assert!(check_key(&key).is_ok());
        match keys::name_record(&key) {
            Some(record) => {
                assert_eq!((keys::listed(&key), keys::listed(&record)), (Listed::Hashed(index), Listed::Internal));
                assert_eq!(database.memory.entries[&record].value, name);
            }
            None => assert_eq!(keys::listed(&key), Listed::Name(index, name)),
        }
    }
    assert!(database.call(&format!("GET {}", "k".repeat(MAX_NAME_BYTES + 1))).contains("key exceeds"));
}

#[test]
fn ranges_hold_exactly_the_names_with_a_prefix_and_the_hashed_ones() {
    for (listed, stored) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        for prefix in names() {
            let ranges = keys::ranges(listed, &prefix);
            let covers = |key: &Bytes| ranges.iter().any(|(start, end)| (start..end).contains(&key));
            assert!(ranges.iter().flat_map(|(start, end)| [start, end]).is_sorted());
            assert!(!covers(&keys::system(b"f")) && !covers(&Bytes::from_static(b"\xff\xff")));
            for name in names() {
                let key = keys::stored(stored, &name);
                let matches = name.starts_with(&prefix) || keys::name_record(&key).is_some();
                assert_eq!(covers(&key), listed == stored && matches, "{prefix:?} {name:?}");
            }
        }
    }
}

#[test]
fn a_name_record_follows_its_key() {
    let (mut database, name) = (Database::default(), "n".repeat(5000));
    let expiries = |database: &Database| -> Vec<_> {
        let heads = database.memory.entries.iter().filter(|(key, _)| head_of(key).is_none());
        heads.map(|(_, entry)| entry.expires_at_ms).collect()
    };
    assert_eq!(database.call(&format!("RPUSH {name}{}; PEXPIRE {name} 7", " x".repeat(200))), ":200 :1");
    assert_eq!(expiries(&database), [NOW_MS + 7; 2]);
    database.call(&format!("LPOP {name} 200"));
    assert!(expiries(&database).is_empty());
}

#[test]
fn select_applies_to_later_commands_and_their_declared_keys() {
    let mut database = Database::default();
    let mut program = database.program();
    for index in [0, 4, 0] {
        program.select(index);
        program.push(&words("INCR k"));
    }
    assert_eq!(program.keys(), [0, 4, 0].map(|index| keys::stored(index, &"k".into())));
    assert_eq!(database.run(&program.encode()), ":1 :1 :2");
}

#[test]
fn move_and_copy_reach_another_database() {
    for len in [2, 200] {
        let mut database = Database::filled(len);
        assert_eq!(
            database.call("EXPIRE z 9; MOVE z 1; MOVE z 1; COPY h h DB 1; MOVE h 1; EXISTS z h"),
            ":1 :1 :0 :1 :0 :1"
        );
        database.options.database = 1;
        assert_eq!(database.call("TTL z; ZRANGE z 1 1; HGET h m1"), ":9 *1 m1 1");
        assert_eq!(database.call("MOVE z 1; COPY z z DB 1").matches("are the same").count(), 2);
        assert_eq!(database.call("MOVE z 16; COPY z y DB -1").matches("DB index").count(), 2);
    }
    assert!(Database::v1().call("COPY a b DB 1").contains("DB index"));
}

#[test]
fn object_and_memory_describe_a_value() {
    let mut database = Database::filled(1000);
    database.call("MSET n 12 t text");
    assert_eq!(database.call("OBJECT ENCODING n; OBJECT encoding t; OBJECT ENCODING z"), "int embstr skiplist");
    assert_eq!(database.call("OBJECT REFCOUNT n; OBJECT IDLETIME none; MEMORY USAGE none"), ":1 _ _");
    assert_eq!(database.call("MEMORY USAGE t SAMPLES 0; MEMORY USAGE t SAMPLES"), ":5 -ERR syntax error");
    assert_eq!(database.call("OBJECT nope"), "-ERR unknown subcommand 'nope'. Try OBJECT HELP.");
}

#[test]
fn sort_patterns_read_strings_and_fields() {
    let mut database = Database::default();
    database.call("RPUSH l a b c; MSET w:a 10 w:b 9; HSET h:a f 1; HSET h:c f -1; SET h:b x");
    for (options, reply) in [
        ("BY w:*", "*3 c b a"),
        ("BY w:* ALPHA", "*3 c a b"),
        ("BY h:*->f DESC LIMIT 0 2", "*2 a b"),
        ("BY nosort GET # GET h:*->f", "*6 a 1 b _ c -1"),
        ("ALPHA LIMIT 0 1 GET h:* GET w:a GET w:*->", "*3 _ _ _"),
        ("BY w:* GET w:* STORE out; LRANGE out 0 -1", ":3 *3  9 10"),
        ("BY h:*", "-ERR One or more scores can't be converted into double"),
    ] {
        assert_eq!(database.call(&format!("SORT l {options}")), reply, "{options}");
    }
}
