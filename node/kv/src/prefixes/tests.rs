//! Which rule a stored key belongs to, and which rules are invalid.

use thermocline_shard::operation::plain;
use thermocline_structures::elements_start;

use super::*;

fn rule(name: &str, prefix: &[u8]) -> PrefixRule {
    PrefixRule { name: name.to_owned(), prefix: Bytes::copy_from_slice(prefix), ..PrefixRule::default() }
}

fn owners(map: &PrefixMap, key: &[u8]) -> String {
    let containing = map.ranges.iter().filter(|(range, _)| range.contains(key));
    containing.map(|(_, rule)| map.rules[*rule].name.as_str()).collect()
}

#[test]
fn the_longest_prefix_owns_a_name_and_its_elements_in_every_database() {
    let map = PrefixMap::new(vec![rule("inner", b"a/b"), rule("outer", b"a/"), rule("last", b"\xff")]).unwrap();
    let names: [(&[u8], &str); 8] = [
        (b"a", ""),
        (b"a/", "outer"),
        (b"a/b", "inner"),
        (b"a/b\xff", "inner"),
        (b"a/c", "outer"),
        (b"a0", ""),
        (b"\xffx", "last"),
        (b"\xff\xffx", "last"),
    ];
    for database in 0..keys::DATABASES {
        for (name, owner) in names {
            let head = keys::stored(database, &Bytes::copy_from_slice(name));
            assert_eq!([owners(&map, &head), owners(&map, &elements_start(&head))], [owner; 2], "{head:?}");
        }
    }
}

#[test]
fn hashed_and_internal_keys_have_no_rule() {
    let map = PrefixMap::new(vec![rule("a", b"a"), rule("last", b"\xff"), rule("own", b"\xff\xff")]).unwrap();
    for key in [keys::stored(3, &"a".repeat(5000).into()), keys::system(b"a"), Bytes::from_static(b"\xff\xffa")] {
        assert_eq!(owners(&map, &key), "", "{key:?}");
    }
}

#[test]
fn only_puts_under_an_exceeded_rule_are_refused() {
    let exceeded = PrefixRule { over_quota: true, ..rule("outer", b"a/") };
    let map = PrefixMap::new(vec![exceeded, rule("inner", b"a/b")]).unwrap();
    for (key, is_put, is_refused) in
        [("a", true, false), ("a/", true, true), ("a/b", true, false), ("a/c", true, true), ("a/c", false, false)]
    {
        let changes = vec![plain("z".into(), Some(Bytes::new())), plain(key.into(), is_put.then(Bytes::new))];
        let refusal = map.admit(&Kind::Update(Update { changes, ..Update::default() }), || None).err();
        assert_eq!(refusal.map(|error| error.message().contains("rule outer")), is_refused.then_some(true), "{key}");
    }
}

#[test]
fn invalid_rules_are_refused() {
    for rules in [
        vec![rule("", b"a")],
        vec![rule("a", b"")],
        vec![rule("a", &[1; MAX_PREFIX_BYTES + 1])],
        vec![rule("a", b"a"), rule("a", b"b")],
        vec![rule("a", b"a"), rule("b", b"a")],
        (0..=MAX_RULES).map(|number| rule(&number.to_string(), &number.to_be_bytes())).collect(),
    ] {
        assert_eq!(PrefixMap::new(rules).unwrap_err().kind(), ErrorKind::Invalid);
    }
}
