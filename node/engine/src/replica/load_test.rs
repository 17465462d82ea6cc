//! The files that loads write, and what they cost.
#![allow(clippy::unwrap_used)]

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rocksdb::statistics::Ticker;

use super::TieredRecord;
use crate::mover::race_test::{move_all, open};
use crate::rocks::is_repetitive;
use crate::{Durability, Engine};

const JSON: &[u8] = include_bytes!("../../../../charts/thermocline/files/dashboards/overview.json");

fn cold(number: u32, value: &[u8]) -> TieredRecord {
    TieredRecord::new(number.to_be_bytes().to_vec().into(), value.to_vec().into(), 20, 0)
}

fn value(engine: &Engine, number: u32) -> Vec<u8> {
    engine.get(&number.to_be_bytes()).unwrap().unwrap().value.to_vec()
}

#[test]
fn a_load_looks_keys_up_only_in_a_range_that_has_records() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 3);
    let lookups = || engine.storage().database.options().get_ticker_count(Ticker::NumberKeysRead);
    engine.put(&1500_u32.to_be_bytes(), b"kept", Durability::Buffered).unwrap();
    let [occupied, vacant] = [1000..2000, 0..1000].map(|numbers| {
        let before = lookups();
        engine.load(&numbers.map(|number| cold(number, b"loaded")).collect::<Vec<_>>(), 1 << 40).unwrap();
        engine.storage().buffered.flush(&engine.storage().database).unwrap();
        lookups() - before
    });
    assert!(occupied >= 1000 && vacant < 10, "{occupied} and {vacant} lookups");
    engine.load(&[cold(7, b"again")], 1 << 41).unwrap();
    assert_eq!([7, 1499, 1500].map(|number| value(&engine, number)), ["loaded", "loaded", "kept"].map(str::as_bytes));
    assert!(engine.storage().database.files(2).unwrap().iter().map(|file| file.level).eq([6, 6]));
}

#[test]
fn loaded_json_and_random_text_take_at_most_a_tenth_more_than_moved_records() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let text: Vec<u8> = (0..2_000_000).map(|_| random.random_range(b'0'..b'p')).collect();
    let json: Vec<u8> =
        (0..5000).flat_map(|_| JSON[random.random_range(0..JSON.len() - 400)..][..400].to_vec()).collect();
    for (values, repeats) in [(json, true), (text, false)] {
        assert_eq!(is_repetitive(values.chunks(400)), repeats);
        let records: Vec<_> = (0..).zip(values.chunks(400)).map(|(number, value)| cold(number, value)).collect();
        let [loaded, moved] = [20, 0].map(|rank| {
            let directory = tempfile::tempdir().unwrap();
            let engine = open(directory.path(), 2);
            let ranked: Vec<_> = records.iter().map(|record| TieredRecord { rank, ..record.clone() }).collect();
            engine.load(&ranked, 1).unwrap();
            move_all(&engine, "cold");
            engine.storage().database.flush(1).unwrap();
            assert_eq!(value(&engine, 1), values[400..800]);
            engine.storage().database.file_bytes(1)
        });
        assert!(loaded > 0 && loaded <= moved + moved / 10, "{loaded} bytes against {moved}");
    }
}

#[test]
fn a_load_is_hidden_from_a_snapshot_but_needs_no_sequence_number_beside_a_live_view() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let view = engine.live_view().unwrap();
    assert!(!engine.storage().database.has_snapshot_from(u64::MAX));
    let snapshot = engine.snapshot().unwrap();
    engine.load(&[cold(1, b"loaded")], 1).unwrap();
    assert_eq!([view, snapshot].map(|read| read.get(&1_u32.to_be_bytes()).unwrap().is_some()), [true, false]);
}
