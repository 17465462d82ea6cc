//! A repository in a directory, without a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use thermocline_proto::v1::{ExportEnd, TieredRecord};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::capture::Piece;
use crate::image::Image;
use crate::lock::{Lock, Mode};
use crate::manifest::{Manifest, Shard};
use crate::previous::Previous;
use crate::shard_writer::ShardWriter;
use crate::*;

mod catch_up;
mod glacier;
mod large;
mod overlay;

type Records = BTreeMap<u64, TieredRecord>;

/// 1 KiB that does not compress.
fn record(number: u64, seed: u64) -> (u64, TieredRecord) {
    let words = (0..128).map(|word| xxh3_64_with_seed(&(number << 8 | word).to_le_bytes(), seed));
    let value = words.flat_map(u64::to_le_bytes).collect();
    (number, TieredRecord { key: format!("key{number:08}").into(), value, ..TieredRecord::default() })
}

fn records(count: u64, seed: u64) -> Records {
    (0..count).map(|number| record(number * 2, seed)).collect()
}

fn summary(name: &str, second: i64) -> Summary {
    let started_at = Timestamp::from_second(second).unwrap();
    let (id, cluster_id, schedule) = (name.to_owned(), "ours".to_owned(), Some("nightly".to_owned()));
    let (name, completed_at) = (name.parse().unwrap(), started_at);
    Summary {
        name,
        id,
        cluster_id,
        schedule,
        started_at,
        completed_at,
        consistent_at: None,
        records: 0,
        bytes: 0,
        uploaded_bytes: 0,
    }
}

fn open(bytes_per_second: Option<u64>) -> (tempfile::TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("file://{}", directory.path().display()).parse().unwrap();
    let monitor = Monitor::new(Duration::ZERO);
    (directory, Repository::open(location, &S3Access::default(), bytes_per_second, monitor).unwrap())
}

async fn write(repository: &Repository, number: i64, previous: Vec<Shard>, records: &Records) -> Manifest {
    let end = ExportEnd { heat: "heat".into(), next_key: ranges::all().end, ..ExportEnd::default() };
    let pieces: [Piece; 2] = [Piece::Data(records.values().cloned().collect()), Piece::End(end)];
    let writer = ShardWriter::new(repository, true);
    let (shards, _) = writer
        .write_shards(&Previous::new(repository, previous), vec![stream::iter(pieces).map(Ok).boxed()])
        .await
        .unwrap();
    Manifest { summary: summary(&number.to_string(), number), shards, cut: None, overlay: None }
}

/// Returns the uploaded bytes.
async fn store(repository: &Repository, number: i64, records: &Records) -> u64 {
    let before = repository.store.monitor.progress().uploaded_bytes;
    let previous = repository.select(None).await.map(|manifest| manifest.shards).unwrap_or_default();
    let manifest = write(repository, number, previous, records).await;
    repository.store.put(&manifest.summary.name.path(), manifest.encode().unwrap().into()).await.unwrap();
    repository.store.monitor.progress().uploaded_bytes - before
}

async fn assert_newest_is(repository: &Repository, records: &Records) {
    let image = Image::new(repository, repository.select(None).await.unwrap());
    let found = image.records(ranges::all()).try_concat().await.unwrap();
    assert!(found.iter().eq(records.values()));
}

#[tokio::test]
async fn a_backup_uploads_only_changes_and_outlives_the_backups_that_it_builds_on() {
    let ((_directory, repository), mut data) = (open(None), records(6000, 0));
    let full = store(&repository, 1, &data).await;
    assert_eq!(store(&repository, 2, &data).await, 0);
    data.values_mut().for_each(|record| (record.rank, record.reads) = (20, 3));
    assert!(store(&repository, 3, &data).await < full / 1000, "a tier move changes only the index");
    for round in 4..6 {
        for number in (round * 10..12_000).step_by(400) {
            data.extend([record(number, round), record(number + 1, round)]);
            data.remove(&(number + 2));
        }
        let uploaded = store(&repository, round.cast_signed(), &data).await;
        assert!(uploaded < full / 20, "{uploaded} of {full}");
    }
    assert_eq!(store(&repository, 6, &data).await, 0);
    for name in ["1", "2", "3", "4", "5"] {
        repository.delete(&name.parse().unwrap()).await.unwrap();
    }
    assert!(repository.collect_garbage("test").await.unwrap().unwrap() > 0);
    assert_newest_is(&repository, &data).await;
}

#[tokio::test]
async fn a_patch_carries_a_change_of_only_the_expiry_or_the_type() {
    let ((_directory, repository), mut data) = (open(None), records(100, 0));
    let full = store(&repository, 1, &data).await;
    data.get_mut(&2).unwrap().expires_at_ms = 1234;
    data.get_mut(&4).unwrap().set_type(thermocline_proto::v1::RecordType::Collection);
    assert!(store(&repository, 2, &data).await < full / 10);
    assert_newest_is(&repository, &data).await;
}

#[tokio::test]
async fn every_damaged_or_missing_file_of_a_backup_is_named() {
    let ((directory, repository), mut data) = (open(None), records(20, 0));
    store(&repository, 1, &data).await;
    data.extend([record(3, 1)]);
    store(&repository, 2, &data).await;
    repository.delete(&"1".parse().unwrap()).await.unwrap();
    repository.collect_garbage("test").await.unwrap();
    let children = |path| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let objects = children(directory.path().join("objects")).flat_map(children);
    let files: Vec<_> = objects.chain([directory.path().join("backups/2.json")]).collect();
    assert_eq!(files.len(), 5, "base, patch, page, heat and manifest");
    for file in files {
        let intact = fs::read(&file).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for content in [Some(flipped), Some(Vec::new()), Some(intact.repeat(2)), None] {
            content.map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content)).unwrap();
            let error = verify(&repository, "2".parse().ok()).await.unwrap_err().to_string();
            assert!(error.contains(file.to_str().unwrap()), "{error}");
        }
        fs::write(&file, intact).unwrap();
    }
    verify(&repository, None).await.unwrap();
}

#[tokio::test]
async fn no_garbage_is_collected_beside_an_unreadable_backup() {
    let ((directory, repository), data) = (open(None), records(20, 0));
    store(&repository, 1, &data).await;
    let file = directory.path().join("backups/1.json");
    let intact = fs::read(&file).unwrap();
    for (content, expected) in [("{", "is damaged"), (r#"{"format": 4}"#, "format version 4")] {
        fs::write(&file, content).unwrap();
        assert!(repository.collect_garbage("test").await.unwrap_err().to_string().contains(expected));
    }
    fs::write(&file, intact).unwrap();
    assert_newest_is(&repository, &data).await;
}

#[tokio::test]
async fn a_running_backup_and_garbage_collection_exclude_each_other_until_a_lock_is_stale() {
    let (directory, repository) = open(None);
    let lock = |mode, holder| Lock::new(&repository.store, mode, holder);
    assert_eq!(lock(Mode::Shared, "one").conflict().await.unwrap(), None);
    assert_eq!(lock(Mode::Shared, "two").conflict().await.unwrap(), None);
    let uploaded = repository.write(format::seal(&7_u64)).await.unwrap();
    assert_eq!(repository.collect_garbage("collector").await.unwrap(), None);
    for entry in fs::read_dir(directory.path().join("locks")).unwrap() {
        let file = fs::File::open(entry.unwrap().path()).unwrap();
        file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_mins(16)).unwrap();
    }
    assert_eq!(repository.collect_garbage("collector").await.unwrap(), Some(uploaded.size));
    assert_eq!(lock(Mode::Exclusive, "collector").conflict().await.unwrap(), None);
    assert!(lock(Mode::Shared, "three").conflict().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_concurrent_uploads_of_a_backup_share_its_bandwidth_limit() {
    let ((_directory, repository), started) = (open(Some(10_000)), tokio::time::Instant::now());
    let uploaded = store(&repository, 1, &records(4000, 0)).await;
    assert_eq!(started.elapsed().as_secs(), uploaded / 10_000);
}

#[test]
fn retention_keeps_the_newest_the_young_and_all_foreign_backups() {
    let manual = Summary { schedule: None, ..summary("manual", 1) };
    let foreign = Summary { cluster_id: "lost".to_owned(), ..summary("foreign", 2) };
    let backups = [manual, foreign, summary("a", 10), summary("b", 20), summary("c", 30)];
    for (keep_last, keep_for, expected) in [(0, 0, "ba"), (2, 0, "a"), (1, 85, "a"), (3, 1, ""), (1, 95, "")] {
        let retention = Retention::new("ours".into(), "nightly".into(), keep_last, Duration::from_secs(keep_for));
        let expired = retention.expired(&backups, Timestamp::from_second(100).unwrap());
        assert_eq!(expired.iter().map(BackupName::as_str).collect::<String>(), expected);
    }
}

#[test]
fn a_repository_of_several_clusters_has_no_default_backup() {
    let recreated = Summary { cluster_id: "new".to_owned(), ..summary("empty", 2) };
    let error = repository::unambiguous_newest(vec![summary("full", 1), recreated]).unwrap_err().to_string();
    assert!(error.contains("empty") && error.contains("full"), "{error}");
}

#[tokio::test]
async fn the_next_backup_replaces_a_damaged_index_page() {
    let ((directory, repository), data) = (open(None), records(20, 0));
    store(&repository, 1, &data).await;
    let page = repository.select(None).await.unwrap().shards.remove(0).pages.remove(0).object;
    fs::write(directory.path().join(page.path()), vec![0; page.size as usize]).unwrap();
    store(&repository, 2, &data).await;
    assert_newest_is(&repository, &data).await;
}
