//! Segments: the switch to them, recycling, their bound, and damage.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::thread;

use rocksdb::statistics::Ticker;
use rocksdb::{DB, Options};

use super::*;
use crate::Loss;
use crate::log::format::{STORE_KEY, unseal};

/// Eight segments of 64 KiB.
const SPACE: u64 = 512 << 10;

/// A store that reads every durable entry from disk.
fn small(folder: &Path, fault: Option<Arc<dyn Fault>>) -> LogStore {
    with_segments(LogStore::open(folder, LogOptions { tail_bytes: 0, fault, ..LogOptions::default() }).unwrap(), SPACE)
}

/// Entries of 8,000 bytes.
fn large(range: Range<u64>) -> Vec<(u64, Bytes)> {
    range.map(|index| (index, Bytes::from(index.to_be_bytes().repeat(1000)))).collect()
}

fn write(store: &LogStore, range: Range<u64>) {
    for index in range {
        ask(|done| store.append(1, large(index..index + 1), done)).unwrap();
    }
    settle(store);
}

fn purge(store: &LogStore, index: u64) {
    ask(|done| store.purge_to(1, index, Bytes::new(), done)).unwrap();
    settle(store);
}

fn segments(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.join("db")).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|found| found == "seg")).collect();
    files.sort();
    files
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[10_000] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn truncate(path: &Path) {
    fs::File::options().write(true).open(path).unwrap().set_len(10_000).unwrap();
}

fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

#[test]
fn older_builds_read_the_store_until_segments_are_enabled_and_refuse_it_afterwards() {
    let folder = tempfile::tempdir().unwrap();
    let plain = || LogStore::open(folder.path(), LogOptions::default()).unwrap();
    let check_as_released = || {
        let database = DB::open(&Options::default(), folder.path().join("db")).unwrap();
        unseal(&STORE_KEY, &database.get(STORE_KEY).unwrap().unwrap()).map(|_| ())
    };
    write(&plain(), 1..4);
    assert_eq!((check_as_released(), segments(folder.path()).len()), (Ok(()), 0));

    // A crash during the switch leaves the first segment empty.
    fs::write(crate::log::segments::files::path(&folder.path().join("db"), 1), b"").unwrap();
    write(&small(folder.path(), None), 4..7);
    assert_eq!(check_as_released(), Err(FormatError::Version { found: 2 }));
    write(&plain(), 7..9);
    assert_eq!(plain().read(1, 0..99, usize::MAX).unwrap(), large(1..9));
}

#[test]
fn purged_entries_never_reach_rocksdb_and_an_idle_group_does_not_stop_recycling() {
    let folder = tempfile::tempdir().unwrap();
    let store = small(folder.path(), None);
    append(&store, 2, 1..3).unwrap();
    // An open file keeps its inode number from being reused.
    let mut files = Vec::new();
    for first in (1..200).step_by(20) {
        write(&store, first..first + 20);
        purge(&store, first + 18);
        files.extend(segments(folder.path()).iter().map(|path| fs::File::open(path).unwrap()));
    }
    let inodes: BTreeSet<u64> = files.iter().map(|file| file.metadata().unwrap().ino()).collect();
    assert!(inodes.len() <= 5, "{} files for 25 segments", inodes.len());
    assert!(store.ticker(Ticker::BytesWritten) < 8000);
    drop(store);
    let store = small(folder.path(), None);
    assert_eq!(store.read(1, 0..999, usize::MAX).unwrap(), large(200..201));
    assert_eq!(store.read(2, 0..999, usize::MAX).unwrap(), entries(2, 1..3));
}

#[test]
fn a_log_that_outgrows_the_segments_is_readable_throughout_and_frees_its_space_when_purged() {
    let folder = tempfile::tempdir().unwrap();
    let options =
        LogOptions { tail_bytes: 0, write_buffer_bytes: 256 << 10, reclaim_bytes: 256 << 10, ..LogOptions::default() };
    let store = with_segments(LogStore::open(folder.path(), options).unwrap(), SPACE);
    thread::scope(|scope| {
        let writer = scope.spawn(|| write(&store, 1..301));
        while !writer.is_finished() {
            let end = store.last_index(1).map_or(1, |last| last + 1);
            assert!(store.read(1, 1..end, usize::MAX).unwrap() == large(1..end), "up to {end}");
        }
    });
    assert!(segments(folder.path()).iter().map(|path| fs::metadata(path).unwrap().len()).sum::<u64>() <= SPACE);
    eventually("entries are in table files", || store.stats().table_bytes > SPACE);
    purge(&store, 299);
    eventually("their space is free", || store.stats().table_bytes < 8000);
    assert_eq!(store.read(1, 0..999, usize::MAX).unwrap(), large(300..301));
}

#[test]
fn an_idle_store_deletes_its_spares_when_the_device_fills_up() {
    let (folder, device) = (tempfile::tempdir().unwrap(), Device::new());
    let store = small(folder.path(), Some(Arc::clone(&device) as Arc<dyn Fault>));
    write(&store, 1..31);
    purge(&store, 30);
    assert_eq!(segments(folder.path()).len(), 4);
    device.set(|device| device.full = true);
    store.set_reserve_open(true);
    eventually("only the active segment is left", || segments(folder.path()).len() == 1);
}

#[test]
fn requests_are_served_between_the_copies_that_free_a_full_device() {
    let (folder, device) = (tempfile::tempdir().unwrap(), Device::new());
    let store = small(folder.path(), Some(Arc::clone(&device) as Arc<dyn Fault>));
    // Two live segments, before four that the purge makes dead.
    for index in 1..17 {
        ask(|done| store.append(2, large(index..index + 1), done)).unwrap();
    }
    write(&store, 1..35);
    let (second, before) = (segments(folder.path()).remove(1), device.batches().len());
    store.set_reserve(u64::MAX);
    device.set(|device| device.held = true);
    store.purge_to(1, 34, Bytes::new(), Completion::new(drop));
    eventually("the purge reached the device", || device.batches().len() > before);
    let (sender, was_early) = std::sync::mpsc::channel();
    store.save_state(1, StateKey::Vote, Bytes::new(), Completion::new(move |_| sender.send(second.exists()).unwrap()));
    device.set(|device| device.held = false);
    assert!(was_early.recv().unwrap(), "the vote waited for both copies");
    eventually("only the active segment is left", || segments(folder.path()).len() == 1);
    assert_eq!(store.read(2, 0..99, usize::MAX).unwrap(), large(1..17));
}

#[test]
fn a_corrupt_truncated_or_missing_segment_keeps_the_store_closed() {
    let damages: [fn(&Path); 3] = [flip, truncate, delete];
    for damage in damages {
        for position in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            write(&small(folder.path(), None), 1..21);
            let path = segments(folder.path()).remove(position);
            let whole = fs::read(&path).unwrap();
            damage(&path);
            // Only the last segment needs the mark, which a power loss may take.
            if position < 2 {
                delete(&folder.path().join("synced-segments"));
            }
            let refused = LogStore::open(folder.path(), LogOptions::default());
            assert!(matches!(refused, Err(LogError::Lost { .. })), "segment {position}: {refused:?}");
            fs::write(&path, whole).unwrap();
            assert_eq!(small(folder.path(), None).read(1, 0..99, usize::MAX).unwrap(), large(1..21));
        }
    }
}

#[test]
fn a_running_store_reports_a_damaged_segment_and_serves_the_others() {
    let damages: [(fn(&Path), _); 3] = [(flip, Loss::Damaged), (truncate, Loss::Damaged), (delete, Loss::Missing)];
    for (damage, loss) in damages {
        let folder = tempfile::tempdir().unwrap();
        let store = small(folder.path(), None);
        write(&store, 1..21);
        damage(&segments(folder.path())[0]);
        store.read(1, 1..21, usize::MAX).unwrap_err();
        assert_eq!(store.damage().and_then(Loss::of_log), Some(loss));
        assert_eq!(store.read(1, 10..21, usize::MAX).unwrap(), large(10..21));
    }
}

#[test]
fn a_corrupt_entry_is_still_corrupt_after_its_segment_is_retired() {
    let folder = tempfile::tempdir().unwrap();
    let store = small(folder.path(), None);
    write(&store, 1..4);
    let first = segments(folder.path()).remove(0);
    flip(&first);
    write(&store, 4..100);
    assert!(!first.exists());
    assert!(matches!(store.read(1, 1..9, usize::MAX), Err(LogError::CorruptEntry { group: 1, index: 2, .. })));
}
