//! Files that are written here and read again. `tests/cluster` has Valkey load them.

use std::io::Cursor;

use super::*;
use crate::stream::{Consumer, Group, Pending};

type Scratch = Cursor<Vec<u8>>;

const KEY: KeyHeader<'static> = KeyHeader { database: 0, name: b"k", expires_at_ms: 0 };

fn written(write: impl FnOnce(&mut FileWriter<Vec<u8>>)) -> (Vec<u8>, Version) {
    let mut writer = FileWriter::new(Vec::new(), None).unwrap();
    write(&mut writer);
    let (mut file, version) = writer.finish().unwrap();
    file[..HEADER_BYTES].copy_from_slice(version.header());
    (file, version)
}

fn encode(items: Vec<(Bytes, Bytes)>) -> Result<EncodedStream<Scratch>> {
    let items = items.into_iter().map(|(name, value)| Ok(Element { name, value, ..Element::default() }));
    encode_stream(items, Scratch::default)
}

/// The version of a file with this stream, which must read back unchanged.
fn round_trip(stream: &Contents) -> Version {
    let (file, version) = written(|writer| writer.stream(KEY, encode(stream.clone().into_items()).unwrap()).unwrap());
    let (_, elements) = keys(&file, 0).remove("0/k").unwrap();
    let items: BTreeMap<_, _> = elements.into_iter().map(|element| (element.name, element.value)).collect();
    assert!(Contents::from_items(items.into_iter().collect()).unwrap() == *stream);
    version
}

fn stream_with(values: impl Iterator<Item = String>) -> Contents {
    let entries: Vec<_> = (1..).zip(values).map(|(id, value)| (id, vec!["f".into(), value.into()])).collect();
    Contents { last_id: entries.len() as u128, entries_added: entries.len() as u64, entries, ..Contents::default() }
}

/// Its consumers take turns at the pending entries.
fn group(name: &'static str, pending: usize, active_ms: Option<u64>) -> Group {
    let names = ["ada", "bob", "eve"];
    let entry =
        |n: usize| Pending { id: n as u128 + 1, consumer: names[n % 3].into(), delivered_ms: 4, deliveries: 70 };
    Group {
        name: name.into(),
        consumers: names.map(|name| Consumer { name: name.into(), seen_ms: 5, active_ms }).into(),
        pending: (0..pending).map(entry).collect(),
        ..Group::default()
    }
}

#[test]
fn the_checksum_covers_the_header_that_is_chosen_last() {
    for length in [0, 1, 255, 70_000] {
        let (file, version) = written(|writer| {
            let key = KeyHeader { database: 15, name: b"", expires_at_ms: u64::MAX };
            writer.string(key, length as u64, &vec![b'x'; length][..]).unwrap();
            writer.library(b"source").unwrap();
        });
        let (covered, checksum) = file.split_last_chunk().unwrap();
        assert_eq!(u64::from_le_bytes(*checksum), checksum::CHECKSUM.checksum(covered));
        let key = &keys(&file, 0)["15/x0"];
        assert_eq!((summary(key), key.0.expires_at_ms), (format!("x{length}"), Some(i64::MAX as u64)));
        assert_eq!(version, Version::Redis7_0);
    }
}

#[test]
fn a_stream_gets_the_oldest_version_that_keeps_its_state() {
    let plain = stream_with((0..250).map(|n| "x".repeat(n)));
    for (stream, version) in [
        (Contents::default(), Version::Redis5),
        (plain.clone(), Version::Redis5),
        (Contents { entries_added: 251, ..plain.clone() }, Version::Redis7_0),
        (Contents { max_deleted_id: 1, ..plain.clone() }, Version::Redis7_0),
        (Contents { groups: vec![group("g", 7, Some(5))], ..plain.clone() }, Version::Redis7_0),
        (Contents { groups: vec![group("g", 7, None)], ..plain }, Version::Redis7_2),
        (stream_with([16_377, 16_379].into_iter().map(|len| "x".repeat(len))), Version::Redis5),
        (stream_with(["x".repeat(16_378)].into_iter()), Version::Valkey9),
    ] {
        assert_eq!(round_trip(&stream), version);
    }
}

#[test]
fn pending_entries_keep_their_owners_across_batches_and_groups() {
    let groups = vec![group("a", 70_000, Some(1)), group("b", 0, None), group("c", 5, Some(5))];
    assert_eq!(round_trip(&Contents { groups, ..Contents::default() }), Version::Redis7_2);
}

#[test]
fn a_stream_of_large_entries_has_no_node_that_a_reader_refuses() {
    assert_eq!(round_trip(&stream_with((0..5).map(|_| "x".repeat(7 << 20)))), Version::Redis5);
}

#[test]
fn a_stream_that_lacks_any_item_is_corrupt() {
    let stream = Contents { groups: vec![group("g", 4, None)], ..stream_with((0..2).map(|n| n.to_string())) };
    let items = stream.into_items();
    for missing in 0..items.len() {
        let mut rest = items.clone();
        rest.remove(missing);
        assert!(matches!(encode(rest), Err(Error::Corrupt(_))), "{:?}", items[missing].0);
    }
}

#[test]
fn a_target_is_never_exceeded() {
    let mut writer = FileWriter::new(Vec::new(), Some(Version::Redis7_4)).unwrap();
    let stream = encode(stream_with(["x".repeat(16_378)].into_iter()).into_items()).unwrap();
    assert!(!writer.can_hold(stream.version) && writer.stream(KEY, stream).is_err());
    let (file, _) = writer.finish().unwrap();
    assert!(file.starts_with(b"REDIS0012") && read(&file, 0).unwrap().is_empty());
}

#[test]
fn the_ttls_of_fields_are_written_for_valkey_unless_the_target_is_redis() {
    let fields = [Element::field("a".into(), "1".into(), 7000), Element::field("b".into(), "2".into(), 0)];
    for (target, expected) in [(None, Version::Valkey9), (Some(Version::Redis7_4), Version::Redis7_4)] {
        let mut writer = FileWriter::new(Vec::new(), target).unwrap();
        writer.collection(KEY, writer.field_ttl_encoding(), 2, fields.iter().cloned().map(Ok)).unwrap();
        let (mut file, version) = writer.finish().unwrap();
        file[..HEADER_BYTES].copy_from_slice(version.header());
        assert_eq!((version, &keys(&file, 0)["0/k"].1[..]), (expected, &fields[..]));
    }
}

#[test]
fn a_payload_has_room_for_many_pending_entries_from_version_3_on() {
    // Earlier versions count the name for each entry, which saves this test from needing 260,000 of them.
    let (name, mut group) = (Bytes::from(vec![b'c'; 1000]), group("g", 60_000, Some(5)));
    group.pending.iter_mut().for_each(|pending| pending.consumer = name.clone());
    let payload = crate::rdb::dump_stream(Contents { groups: vec![group], ..Contents::default() }).unwrap();
    let count = |is_v3| {
        let mut items = 0;
        let parsed = crate::rdb::parse_value(&payload, 0, is_v3, &mut |_, _| {
            items += 1;
            Ok(())
        });
        parsed.map(|_| items)
    };
    // The others are four consumers, the group and the metadata.
    assert_eq!(count(true).ok(), Some(60_006));
    assert!(matches!(count(false), Err(Error::TooLarge)));
}
