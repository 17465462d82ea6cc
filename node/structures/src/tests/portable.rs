//! Collections as plain elements.

use bytes::Bytes;

use super::Database;
use crate::portable::{Element, Head, Type, add_command, create};

fn elements_of(database: &Database, key: &[u8]) -> (Type, Vec<Element>) {
    let entries = &database.memory.entries;
    let head = Head::parse(entries[key].value.clone()).unwrap();
    let mut elements = head.inline_elements();
    if let Some(prefix) = head.record_prefix(key) {
        for (key, entry) in entries.iter().filter(|(key, _)| key.starts_with(&prefix)) {
            elements.extend(head.record_elements(key.slice(prefix.len()..), entry.value.clone()));
        }
    }
    assert_eq!(elements.len() as u64, head.element_count());
    (head.of(), elements)
}

#[test]
fn a_collection_that_is_created_from_its_elements_gives_the_same_replies() {
    let long = "x".repeat(2000);
    for len in [3, 300, 17_000] {
        let (mut source, mut target) = (Database::filled(len), Database::filled(400));
        source.call(&format!("ZADD z inf {long}a inf {long}b -inf low 0.1 tenth 5e-324 least 1.7e308 most"));
        // The largest copies are packed.
        for key in ["h", "s", "z", "l"] {
            assert_eq!(source.call(&format!("RENAME {key} t; RENAME t {key}")), "+OK +OK");
        }
        for key in ["h", "s", "z", "l"].map(Bytes::from) {
            let (of, elements) = elements_of(&source, &key);
            let (length, records) = create(&key, of, elements.clone(), 77, b"").unwrap();
            assert_eq!(length, elements.len() as u64);
            target.memory.apply(records.into_iter().map(|(key, entry)| (key, Some(entry))).collect());
        }
        let reads = "HGETALL h; SMEMBERS s; ZRANGE z 0 -1 WITHSCORES; ZSCORE z tenth; LRANGE l 0 -1";
        assert_eq!(target.call(reads), source.call(reads));
    }
}

#[test]
fn a_stream_loads_from_its_items_in_any_order() {
    for len in [3, 300] {
        let (mut source, mut target, key) = (Database::default(), Database::v1(), Bytes::from("x"));
        source.call(&vec!["XADD x * f v"; len].join("; "));
        source.call("XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 2 STREAMS x >");
        let (of, elements) = elements_of(&source, &key);
        for part in elements.chunks(5).rev() {
            assert_eq!(target.call_words(&add_command(&key, of, part.to_vec())), format!(":{}", part.len()));
        }
        assert_eq!(target.call("XINFO STREAM x FULL COUNT 0"), source.call("XINFO STREAM x FULL COUNT 0"));
    }
}

#[test]
fn a_new_collection_has_no_records_beyond_its_shard() {
    let elements = (0..200).map(|number: u32| Element { name: number.to_string().into(), ..Element::default() });
    assert_eq!(create(&"k".into(), Type::Set, elements.clone(), 1, b"k\0").unwrap().1.len(), 1);
    assert_eq!(create(&"k".into(), Type::Set, elements, 1, b"l").unwrap().1.len(), 201);
}

#[test]
fn an_invalid_element_is_an_error() {
    let nan = Element { score: f64::NAN, ..Element::default() };
    assert_eq!(create(&"k".into(), Type::SortedSet, [nan], 1, b"").unwrap_err(), "value is not a valid float");
}
