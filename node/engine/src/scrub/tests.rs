//! Real files with flipped bytes.
#![allow(clippy::unwrap_used)]

mod replicas;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

use super::FileDamage;
use super::repair::empty_blocks;
use super::table_format::BlockKind;
use super::verify::verify;
use crate::rocks::{Scale, SstFile};
use crate::{
    Attributes, Cancel, Codec, Codecs, Durability, Engine, EngineError, EngineOptions, Environment, KeyRange, Medium,
    MoveRequest, Profile, RecordChange, ScanOptions, TierSpec,
};

const KEYS: usize = 3000;

fn open(directory: &Path) -> Engine {
    let tier = |name: &str, rank, medium| TierSpec::new(name, rank, medium, directory.join(name), 1 << 30);
    let mut options = EngineOptions::new(vec![tier("hot", 0, Medium::Nvme), tier("cold", 20, Medium::Hdd)], 64 << 20);
    (options.background_moves, options.row_cache_bytes) = (false, Some(0));
    Engine::open(options, Environment::system(1)).unwrap()
}

fn key(number: usize) -> Vec<u8> {
    format!("a key with a long prefix, so that the index compresses/{number:06}").into_bytes()
}

fn value(number: usize, round: u8) -> Vec<u8> {
    format!("{round}/{number}/").repeat(60).into_bytes()
}

/// Writes every `step`-th key to a new file of the fastest tier.
fn write(engine: &Engine, step: usize, round: u8) -> SstFile {
    for number in (0..KEYS).step_by(step) {
        engine.put(&key(number), &value(number, round), Durability::Wal).unwrap();
    }
    engine.flush().unwrap();
    newest_file(engine, 0)
}

fn demote(engine: &Engine) {
    let (range, to) = (KeyRange::all(), "cold".to_owned());
    let request = MoveRequest { range, to, bytes_per_second: None, cancel: &Cancel::default(), progress: &|_| {} };
    engine.move_range(&request).unwrap();
}

fn newest_file(engine: &Engine, tier: usize) -> SstFile {
    engine.sst_files().unwrap().into_iter().rfind(|file| file.tier == Some(tier)).unwrap()
}

fn flip(file: &SstFile, offset: u64) {
    let (file, mut byte) = (File::options().read(true).write(true).open(&file.path).unwrap(), [0]);
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[!byte[0]], offset).unwrap();
}

fn scrub(engine: &Engine, file: &SstFile) -> Option<FileDamage> {
    engine.scrub_file(file, &mut |_| true).unwrap()
}

/// The keys that cannot be read. All others must have the value of their round.
fn unreadable(engine: &Engine, round: impl Fn(usize) -> u8) -> Vec<usize> {
    let snapshot = engine.snapshot().unwrap();
    let is_unreadable = |number: &usize| {
        let (key, expected) = (key(*number), value(*number, round(*number)));
        let reads = [engine.get(&key), snapshot.get(&key), engine.multi_get(&[&key]).map(|mut all| all.remove(0))];
        let fails = reads[0].is_err();
        for read in reads {
            match read {
                Ok(record) => assert!(!fails && record.unwrap().value == expected, "{number}"),
                Err(error) => assert!(fails && matches!(error, EngineError::Corrupt { .. }), "{error}"),
            }
        }
        fails
    };
    (0..KEYS).filter(is_unreadable).collect()
}

#[test]
fn intact_files_of_every_codec_are_read_to_their_end() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    for codec in [Codec::None, Codec::Lz4, Codec::Snappy, Codec::Zstd(3)] {
        engine.set_tier_profile_with("hot", Profile::for_medium(Medium::Nvme), &Codecs::new(codec)).unwrap();
        let file = write(&engine, 1, 0);
        let findings = verify(&file.path, file.bytes, &mut |_| true).unwrap();
        assert!(findings.bad.is_empty() && findings.data.len() > 100, "{codec:?}: {:?}", findings.bad);
        assert!(findings.data.windows(2).all(|pair| pair[0].extent.end() == pair[1].extent.offset));
        assert_eq!(findings.data.last().unwrap().last[1..], key(KEYS - 1));
        demote(&engine);
    }
    assert!(engine.sst_files().unwrap().iter().all(|file| scrub(&engine, file).is_none()));
}

#[test]
fn a_corrupt_block_costs_its_own_keys_and_uncovers_no_older_value() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    write(&engine, 1, 0);
    demote(&engine);
    let (file, round) = (write(&engine, 10, 1), |number: usize| u8::from(number.is_multiple_of(10)));
    flip(&file, file.bytes / 3);
    let before = unreadable(&engine, round);
    assert_eq!(engine.take_suspect_files(), [file.number].into());
    let earlier = engine.hold_snapshot().unwrap().confine(KeyRange::all());

    let damage = scrub(&engine, &file).unwrap();
    assert_eq!((damage.tier.as_str(), damage.remains, damage.lost.len()), ("hot", None, 1));
    assert!(engine.sst_files().unwrap().iter().all(|live| live.number != file.number));
    let (lost, failing) = (&damage.lost[0], unreadable(&engine, round));
    assert!(!failing.is_empty() && failing == before && failing.iter().all(|number| lost.contains(&key(*number))));
    assert!((0..KEYS).filter(|number| lost.contains(&key(*number))).count() > 5 * failing.len());

    for reverse in [false, true] {
        let snapshot = engine.snapshot().unwrap();
        let scan = snapshot.scan(&KeyRange::all(), ScanOptions { reverse, ..ScanOptions::default() });
        let (records, errors): (Vec<_>, Vec<_>) = scan.partition(Result::is_ok);
        assert!(!records.is_empty() && records.iter().flatten().all(|(key, _)| !lost.contains(key)));
        assert!(errors[0].as_ref().unwrap_err().to_string().contains(&format!("{lost:?}")));
    }
    assert!(engine.export(&KeyRange::all(), &directory.path().join("export")).is_err());

    engine.delete_range(lost).unwrap();
    assert!(engine.lost_ranges().is_empty() && engine.logical_hash(&KeyRange::all()).is_ok());
    assert!(earlier.logical_hash(crate::Effort::Full).is_err(), "its view still lacks the records");
}

#[test]
fn a_lost_range_outlasts_tier_moves_and_a_restart_and_takes_new_writes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let file = write(&engine, 1, 0);
    flip(&file, file.bytes / 3);
    scrub(&engine, &file).unwrap();
    let failing = unreadable(&engine, |_| 0);
    assert!((3..50).contains(&failing.len()), "{failing:?}");
    demote(&engine);
    engine.close().unwrap();

    let engine = open(directory.path());
    assert_eq!(unreadable(&engine, |_| 0), failing);
    engine.put(&key(failing[0]), &value(failing[0], 0), Durability::Wal).unwrap();
    assert_eq!(unreadable(&engine, |_| 0), failing[1..]);
    let deleted = Bytes::from(key(failing[1]));
    let delete = RecordChange { key: deleted.clone(), value: None, version: 1 << 30, attributes: Attributes::NONE };
    engine.apply_changes(&[delete], &[]).unwrap();
    demote(&engine);
    assert_eq!(engine.get(&deleted).unwrap(), None);
}

#[test]
fn a_block_that_is_corrupt_only_on_its_device_is_found_and_restored_from_the_cache() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let file = write(&engine, 1, 0);
    assert!((0..KEYS).all(|number| engine.get(&key(number)).is_ok()));
    flip(&file, file.bytes / 3);
    let damage = scrub(&engine, &file).unwrap();
    assert_eq!((damage.remains, damage.lost), (None, Vec::new()));
    assert!(unreadable(&engine, |_| 0).is_empty());
}

#[test]
fn a_flipped_byte_anywhere_after_the_data_blocks_costs_no_key() {
    // The magic number, the footer, the metaindex, the properties, the index and the filter.
    for before_end in [1, 45, 70, 600, 1800, 0] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path());
        let file = write(&engine, 1, 0);
        let filter = verify(&file.path, file.bytes, &mut |_| true).unwrap().data.last().unwrap().extent.end();
        engine.close().unwrap();
        flip(&file, if before_end == 0 { filter } else { file.bytes - before_end });
        let engine = open(directory.path());
        assert!(scrub(&engine, &file).is_none_or(|damage| damage.remains.is_none()), "{before_end}");
        assert!(scrub(&engine, &newest_file(&engine, 0)).is_none() && unreadable(&engine, |_| 0).is_empty());
    }
}

#[test]
fn a_ruined_index_costs_the_range_of_its_file_until_that_is_installed_again() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, export) = (open(directory.path()), directory.path().join("export"));
    write(&engine, 1, 0);
    demote(&engine);
    engine.export(&KeyRange::all(), &export).unwrap();
    // The end of the export's snapshot may start a compaction.
    engine.close().unwrap();
    let engine = open(directory.path());
    let file = newest_file(&engine, 1);
    let data = verify(&file.path, file.bytes, &mut |_| true).unwrap().data;
    engine.close().unwrap();
    // All of the filter, the index and the dictionary, but for the properties at the end.
    (data.last().unwrap().extent.end()..file.bytes - 1500).step_by(20).for_each(|offset| flip(&file, offset));

    let engine = open(directory.path());
    let damage = scrub(&engine, &file).unwrap();
    assert_eq!((damage.remains, damage.lost), (None, Vec::from_iter(file.range)));
    assert!(!unreadable(&engine, |_| 0).is_empty());
    engine.install(&engine.lease_range(&KeyRange::all()).unwrap(), &export, &[]).unwrap();
    assert!(engine.lost_ranges().is_empty() && unreadable(&engine, |_| 0).is_empty());
}

#[test]
fn a_file_that_a_checkpoint_shares_keeps_its_corrupt_block_and_is_quarantined_once() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, link) = (open(directory.path()), directory.path().join("link"));
    let file = write(&engine, 1, 0);
    std::fs::hard_link(&file.path, &link).unwrap();
    flip(&file, file.bytes / 3);
    assert!(scrub(&engine, &file).unwrap().remains.unwrap().contains("checkpoint"));
    std::fs::remove_file(link).unwrap();
    assert_eq!(scrub(&engine, &file).unwrap().remains, None);
    assert_eq!(engine.lost_ranges().len(), 1);
}

#[test]
fn a_truncated_file_is_beyond_repair() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    let file = write(&engine, 1, 0);
    File::options().write(true).open(&file.path).unwrap().set_len(file.bytes / 2).unwrap();
    let damage = scrub(&engine, &file).unwrap();
    assert!(damage.is_beyond_repair && damage.remains.is_some(), "{damage:?}");
}

#[test]
fn an_emptied_block_is_safe_to_read_before_its_file_is_rewritten() {
    for (keys, value_bytes) in [(300, 500), (5, 100_000)] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path());
        engine.set_tier_profile_with("hot", Profile::for_medium(Medium::Nvme), &Codecs::new(Codec::None)).unwrap();
        for number in 0..keys {
            engine.put(&key(number), &vec![7; value_bytes], Durability::Wal).unwrap();
        }
        engine.flush().unwrap();
        let file = newest_file(&engine, 0);
        let findings = verify(&file.path, file.bytes, &mut |_| true).unwrap();
        empty_blocks(&file.path, findings.checksums.unwrap(), vec![(BlockKind::Data, findings.data[2].extent)])
            .unwrap();
        drop(engine);

        let engine = open(directory.path());
        let reads: Vec<_> = (0..keys).map(|number| engine.get(&key(number))).collect();
        let found = reads.iter().flatten().flatten().count();
        assert!(found > keys / 2 && found < keys, "{found} of {keys}");
        assert!(value_bytes > 1 << 16 || reads.iter().all(Result::is_ok));
        demote(&engine);
        assert_eq!((0..keys).filter_map(|number| engine.get(&key(number)).unwrap()).count(), found);
    }
}

#[test]
fn partitioned_files_are_exported_scrubbed_and_repaired() {
    for kind in [BlockKind::Data, BlockKind::FilterPartition, BlockKind::Index] {
        let directory = tempfile::tempdir().unwrap();
        let (engine, export) = (open(directory.path()), directory.path().join("export"));
        engine.storage().database.grow(0, Scale { is_partitioned: true, ..Scale::default() }).unwrap();
        // The filter and the index each need several partitions.
        let profile = Profile { filter_bits: 30, block_bytes: 1024, ..Profile::for_medium(Medium::Nvme) };
        engine.set_tier_profile_with("hot", profile, &Codecs::new(Codec::None)).unwrap();
        let flushed = write(&engine, 1, 0);
        let data_end = |file: &SstFile| {
            let findings = verify(&file.path, file.bytes, &mut |_| true).unwrap();
            assert!(findings.bad.is_empty() && findings.properties.unwrap().index_is_partitioned);
            assert!(findings.data.windows(2).all(|pair| pair[0].extent.end() == pair[1].extent.offset));
            findings.data.last().unwrap().extent.end()
        };
        assert!(data_end(&flushed) > flushed.bytes / 2);
        engine.export(&KeyRange::all(), &export).unwrap();
        let directory = directory.path().join("other");
        let other = open(&directory);
        other.install(&other.lease_range(&KeyRange::all()).unwrap(), &export, &[]).unwrap();
        let file = newest_file(&other, 0);
        other.close().unwrap();
        std::fs::remove_dir_all(export).unwrap();
        let data_end = data_end(&file);
        let offset = match kind {
            BlockKind::Data => data_end / 2,
            BlockKind::FilterPartition => data_end + 5000,
            _ => file.bytes - 7000,
        };
        (offset..offset + 2).for_each(|offset| flip(&file, offset));
        assert_eq!(verify(&file.path, file.bytes, &mut |_| true).unwrap().bad[0].kind, kind);

        let other = open(&directory);
        assert_eq!(scrub(&other, &file).unwrap().remains, None, "{kind:?}");
        let lost = unreadable(&other, |_| 0).len();
        assert!((lost == 0) == kind.is_filter() && lost < KEYS / 2, "{kind:?}: {lost}");
        assert!(scrub(&other, &newest_file(&other, 0)).is_none());
    }
}
