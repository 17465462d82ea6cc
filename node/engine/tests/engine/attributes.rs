//! Record attributes survive every path through the engine.

use std::path::Path;

use bytes::Bytes;
use thermocline_engine::*;

use crate::support::sized::{self, MIB, ordered, used, value_of};
use crate::support::{audit, eventually, move_all, open, placed, put};

const ALL: KeyRange = KeyRange::all();

/// Sixteen consecutive numbers have all combinations of attributes.
fn change(number: u64) -> RecordChange {
    let record_type = RecordType::from_number((number % 4) as i32).unwrap();
    let attributes = Attributes { expires_at_ms: (number & 4) * number, record_type, visible_version: number & 8 };
    RecordChange { key: ordered(number).into(), value: Some(value_of(number).into()), version: 100, attributes }
}

fn write(engine: &Engine, count: u64) -> Vec<RecordChange> {
    let changes: Vec<_> = (0..count).map(change).collect();
    engine.apply_changes(&changes, &[]).unwrap();
    changes
}

fn assert_holds(engine: &Engine, changes: &[RecordChange]) {
    let snapshot = engine.snapshot().unwrap();
    let mut scan = snapshot.scan(&ALL, ScanOptions::default());
    let mut keys = snapshot.peek_scan(&ALL, ScanOptions { keys_only: true, ..ScanOptions::default() });
    for RecordChange { key, value, version, attributes } in changes {
        let version = if attributes.visible_version == 0 { *version } else { attributes.visible_version };
        let many = engine.multi_get(&[key]).map(|mut records| records.remove(0));
        let points = [many, engine.get(key), engine.peek(key), snapshot.get(key)].map(|read| read.unwrap().unwrap());
        for record in points.into_iter().chain([scan.next().unwrap().unwrap().1]) {
            assert_eq!((record.version, record.value.attributes()), (version, *attributes), "{key:?}");
            assert!(record.value == value.as_ref().unwrap(), "{key:?}");
        }
        assert_eq!(keys.next().unwrap().unwrap().1.value.attributes(), *attributes);
    }
    audit(engine);
}

fn format_of(directory: &Path) -> serde_json::Value {
    let identity = std::fs::read(directory.join("root/store.json")).unwrap();
    serde_json::from_slice::<serde_json::Value>(&identity).unwrap()["format"].take()
}

#[test]
fn attributes_survive_the_row_cache_tier_moves_and_a_restart() {
    // A small move is a write batch, and a large one an SST file.
    for count in [16, 400] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 3);
        let changes = write(&engine, count);
        for tier in ["warm", "cold", "warm", "hot", "cold"] {
            move_all(&engine, tier);
            assert_holds(&engine, &changes);
        }
        assert_eq!(engine.get_cached(&ordered(13)).unwrap().value.attributes(), changes[13].attributes);
        engine.empty_tier("cold", &Cancel::default()).unwrap();
        engine.close().unwrap();
        assert_holds(&open(directory.path(), 3), &changes);
    }
}

#[test]
fn attributes_survive_eviction_and_promotion_by_reads() {
    let directory = tempfile::tempdir().unwrap();
    let engine = sized::open_still(directory.path(), &[8, 256]);
    let changes = write(&engine, 10_000);
    engine.flush().unwrap();
    assert!(engine.place().unwrap().bytes > MIB);
    move_all(&engine, "cold");
    eventually("a record is promoted", || {
        engine.get(&ordered(13)).unwrap();
        engine.place().unwrap();
        placed(&engine, &ordered(13))[0].1 == RecordKind::CleanCopy
    });
    assert_holds(&engine, &changes);
}

#[test]
fn a_write_an_install_and_a_load_carry_attributes_and_raise_the_format() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [source, installed, loaded] = directories.each_ref().map(|directory| open(directory.path(), 2));
    let formats = || directories.each_ref().map(|directory| format_of(directory.path()));
    source.apply_changes(&[RecordChange { version: 1, ..change(0) }], &[]).unwrap();
    assert_eq!(formats(), [1, 1, 1]);
    let mut changes = write(&source, 29);
    move_all(&source, "cold");
    changes.push(RecordChange { value: Some(vec![7; MAX_VALUE_BYTES].into()), ..change(29) });
    source.apply_changes(&changes[29..], &[]).unwrap();

    let export = directories[0].path().join("export");
    let manifest = source.export(&ALL, &export).unwrap();
    installed.install(&installed.lease_range(&ALL).unwrap(), &export, &[]).unwrap();
    let page = source.hold_snapshot().unwrap().confine(ALL).page(b"", usize::MAX).unwrap();
    loaded.load(&page.records, 100).unwrap();
    for engine in [&source, &installed, &loaded] {
        assert_holds(engine, &changes);
        assert_eq!(engine.logical_hash(&ALL).unwrap(), manifest.logical_hash);
    }
    assert_eq!(formats(), [2, 2, 2]);
}

#[test]
fn the_hash_covers_attributes_and_is_unchanged_without_them() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 1);
    let hash_with = |number| {
        engine
            .apply_changes(&[RecordChange { key: "k".into(), value: Some("v".into()), ..change(number) }], &[])
            .unwrap();
        engine.logical_hash(&ALL).unwrap().hash
    };
    let one = 1_u64.to_be_bytes();
    assert_eq!(
        hash_with(0),
        xxhash_rust::xxh3::xxh3_128(&[&one[..], b"k", &100_u64.to_be_bytes(), &one, b"v"].concat())
    );
    assert_eq!((0..16).chain([20]).map(hash_with).collect::<std::collections::BTreeSet<_>>().len(), 17);
}

#[test]
fn conditions_see_the_visible_version_and_a_plain_put_clears_attributes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 1);
    write(&engine, 16);
    let key = Bytes::from(ordered(12));
    let mut batch = Batch::default();
    batch.put(key.clone(), "new").unwrap();
    let outcome = engine.write(&batch, &[Condition::Absent(key.clone())], Durability::Wal).unwrap();
    assert_eq!(outcome, WriteOutcome::ConditionFailed { index: 0, actual: Some(8) });
    assert!(put(&engine, &key, b"new") > 100);
    assert!(engine.get(&key).unwrap().unwrap().value.attributes().is_none());
}

#[test]
fn stubs_free_the_values_below_them_and_nothing_gets_hot() {
    for stub_tier in ["hot", "cold"] {
        let directory = tempfile::tempdir().unwrap();
        let engine = sized::open_still(directory.path(), &[64, 256]);
        let cold = |number| TieredRecord::new(ordered(number).into(), value_of(number).into(), 1, 0);
        engine.load(&(0..8000).map(cold).collect::<Vec<_>>(), 1).unwrap();
        assert!(used(&engine)[1] > 7 * MIB);
        assert_eq!(engine.snapshot().unwrap().peek_scan(&ALL, ScanOptions::default()).count(), 8000);
        assert!((0..8000).all(|number| engine.peek(&ordered(number)).unwrap().is_some()));
        let attributes = Attributes { expires_at_ms: 0, record_type: RecordType::Archived, visible_version: 1 };
        let stub = |number| RecordChange {
            key: ordered(number).into(),
            value: (number % 2 == 0).then(Bytes::new),
            version: 2,
            attributes,
        };
        engine.apply_changes(&(0..8000).map(stub).collect::<Vec<_>>(), &[]).unwrap();
        let heat = engine.explain(&ordered(0)).unwrap().range_heat;
        assert_eq!((heat.read_ago, heat.write_ago), (None, None));
        move_all(&engine, stub_tier);
        engine.reclaim().unwrap();
        assert!(used(&engine)[1] < MIB, "stubs in {stub_tier}: {:?}", used(&engine));
        assert_eq!(engine.peek(&ordered(0)).unwrap().unwrap().version, 1);
    }
}
