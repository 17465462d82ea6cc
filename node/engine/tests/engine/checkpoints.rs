//! Checkpoints beside writers.

use std::os::unix::fs::FileExt;
use std::sync::mpsc;
use std::time::Duration;

use thermocline_engine::*;

use crate::support::pause::Pauses;
use crate::support::{self, open_with, put, value};

#[test]
fn writers_go_on_while_a_checkpoint_copies_the_files_of_the_fastest_tier() {
    let (folder, pauses) = (tempfile::tempdir().unwrap(), Pauses::default());
    let engine = open_with(folder.path(), 1, pauses.environment());
    put(&engine, b"before", b"v");
    pauses.arm(CrashPoint::CheckpointCopying);
    let copy = folder.path().join("copy");
    std::thread::scope(|scope| {
        let checkpoint = scope.spawn(|| engine.checkpoint(&copy));
        pauses.wait(CrashPoint::CheckpointCopying);
        let (written, answer) = mpsc::channel();
        let engine = &engine;
        scope.spawn(move || written.send(engine.put(b"during", b"v", Durability::Wal)).unwrap());
        // Far more than it takes; a writer that is held up goes on when the copy has ended.
        let answer = answer.recv_timeout(Duration::from_secs(15));
        pauses.release(CrashPoint::CheckpointCopying);
        checkpoint.join().unwrap().unwrap();
        answer.expect("the writer waits for the copy").unwrap();
    });
    let mut options = support::options(&copy.join("tiers"), 1);
    options.root = Some(copy.join("root"));
    let copied = Engine::open(options, Environment::system(7)).unwrap();
    assert_eq!(value(&copied, b"before").unwrap(), b"v");
    assert_eq!(value(&copied, b"during"), None, "the copy is of the moment before");
}

#[test]
fn a_repair_during_a_checkpoint_hides_no_corruption_from_it() {
    let (folder, pauses) = (tempfile::tempdir().unwrap(), Pauses::default());
    let engine = open_with(folder.path(), 1, pauses.environment());
    let keys: Vec<_> = (0..3000).map(|number| format!("key/{number:06}").into_bytes()).collect();
    keys.iter().for_each(|key| _ = put(&engine, key, &key.repeat(10)));
    engine.flush().unwrap();
    let file = engine.sst_files().unwrap().into_iter().max_by_key(|file| file.bytes).unwrap();
    let damaged = std::fs::File::options().write(true).open(&file.path).unwrap();
    damaged.write_all_at(b"corrupt", file.bytes / 3).unwrap();

    pauses.arm(CrashPoint::CheckpointCopying);
    let copy = folder.path().join("copy");
    std::thread::scope(|scope| {
        let checkpoint = scope.spawn(|| engine.checkpoint(&copy));
        pauses.wait(CrashPoint::CheckpointCopying);
        let (scrubbed, done) = mpsc::channel();
        let (engine, file) = (&engine, &file);
        let scrub = scope.spawn(move || scrubbed.send(engine.scrub_file(file, &mut |_| true).unwrap()).unwrap());
        // Enough for a repair that does not wait for the checkpoint.
        _ = done.recv_timeout(Duration::from_secs(1));
        pauses.release(CrashPoint::CheckpointCopying);
        checkpoint.join().unwrap().unwrap();
        scrub.join().unwrap();
    });

    let mut options = support::options(&copy.join("tiers"), 1);
    options.root = Some(copy.join("root"));
    let copied = Engine::open(options, Environment::system(7)).unwrap();
    let reads: Vec<_> = keys.iter().map(|key| copied.get(key)).collect();
    assert_eq!(reads.iter().filter(|read| matches!(read, Ok(None))).count(), 0, "keys are missing without an error");
    assert!(reads.iter().any(|read| matches!(read, Err(EngineError::Corrupt { .. }))));
}

#[test]
fn a_checkpoint_goes_to_a_volume_that_holds_only_lost_and_found() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open_with(folder.path(), 1, Environment::system(7));
    put(&engine, b"key", b"v");
    let volume = folder.path().join("volume");
    std::fs::create_dir_all(volume.join("lost+found")).unwrap();
    engine.checkpoint(&volume).unwrap();
    let again = engine.checkpoint(&volume).unwrap_err();
    assert!(again.to_string().contains("is not empty"), "{again}");
    let mut options = support::options(&volume.join("tiers"), 1);
    options.root = Some(volume.join("root"));
    assert_eq!(value(&Engine::open(options, Environment::system(7)).unwrap(), b"key").unwrap(), b"v");
}

#[test]
fn of_waiting_checkpoints_to_one_directory_one_is_taken_and_no_data_is_lost() {
    let (folder, pauses) = (tempfile::tempdir().unwrap(), Pauses::default());
    let engine = open_with(folder.path(), 1, pauses.environment());
    put(&engine, b"key", b"v");
    pauses.arm(CrashPoint::CheckpointCopying);
    let copy = folder.path().join("copy");
    let (answer, answers) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| engine.checkpoint(&folder.path().join("slow")).unwrap());
        pauses.wait(CrashPoint::CheckpointCopying);
        for _ in 0..3 {
            scope.spawn(|| answer.send(engine.checkpoint(&copy).err().map(|error| error.to_string())).unwrap());
        }
        let early = answers.recv_timeout(Duration::from_secs(1));
        pauses.release(CrashPoint::CheckpointCopying);
        assert!(early.is_err(), "one did not wait: {early:?}");
    });
    let errors: Vec<_> = answers.try_iter().flatten().collect();

    for file in engine.sst_files().unwrap() {
        assert_eq!(std::fs::metadata(&file.path).unwrap().len(), file.bytes, "{}", file.path.display());
    }
    assert!(errors.len() == 2 && errors.iter().all(|error| error.contains("is not empty")), "{errors:?}");
    let mut options = support::options(&copy.join("tiers"), 1);
    options.root = Some(copy.join("root"));
    assert_eq!(value(&Engine::open(options, Environment::system(7)).unwrap(), b"key").unwrap(), b"v");
}
