//! A change log in a directory, without a cluster. Times are in seconds, and the bases have no records.

use std::time::Duration;

use futures::TryStreamExt;
use serde_json::json;
use thermocline_proto::v1::record_change::Kind;
use thermocline_proto::v1::{Cut, KeyInterval, Positions, RecordChange, TieredRecord};

use super::History;
use super::segment::{Point, log_path};
use super::windows::timestamp;
use super::writer::Writer;
use crate::manifest::{CutRef, Manifest};
use crate::{Monitor, Repository, Result, Retention, S3Access, positions, ranges};

fn open() -> (tempfile::TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("file://{}", directory.path().display()).parse().unwrap();
    (directory, Repository::open(location, &S3Access::default(), None, Monitor::new(Duration::ZERO)).unwrap())
}

async fn history(repository: &Repository) -> History {
    repository.history(repository.list().await.unwrap().backups).await.unwrap()
}

fn log() -> String {
    log_path("ours", "nightly")
}

fn cut(second: u64) -> Cut {
    let positions = Some(positions::with(&Positions::default(), &ranges::all(), second));
    Cut { positions, time_ms: second * 1000, ..Cut::default() }
}

fn put(key: &'static str, bytes: usize) -> RecordChange {
    let record = TieredRecord { key: key.into(), value: vec![7_u8; bytes].into(), ..TieredRecord::default() };
    RecordChange { position: 1, kind: Some(Kind::Put(record)) }
}

fn flush() -> RecordChange {
    let all = ranges::all();
    RecordChange { position: 1, kind: Some(Kind::DeleteRange(KeyInterval { start: all.start, end: all.end })) }
}

/// Stores a base, and returns the writer of a chain that starts there.
async fn base(repository: &Repository, second: u64) -> Writer<'_> {
    let (cut, name) = (cut(second), format!("b{second}"));
    let (time, at) = (cut.time_ms, timestamp(cut.time_ms));
    let summary = json!({
        "name": name, "id": name, "clusterId": "ours", "schedule": "nightly", "startedAt": at, "completedAt": at,
        "consistentAt": at, "records": 0, "bytes": 0, "uploadedBytes": 0,
    });
    let manifest: Manifest =
        serde_json::from_value(json!({"summary": summary, "shards": [], "cut": CutRef::new(&cut)})).unwrap();
    repository.store.put(&manifest.summary.name.path(), manifest.encode().unwrap().into()).await.unwrap();
    Writer::new(repository, log(), Point { chain: time, run: time, time }, cut.positions.unwrap())
}

async fn ship(writer: &mut Writer<'_>, cut: Cut, changes: Vec<RecordChange>) {
    let mut draft = writer.begin(&cut);
    writer.append(&mut draft, changes).await.unwrap();
    writer.commit(draft, cut).await.unwrap();
}

async fn keys_at(repository: &Repository, second: u64) -> Result<String> {
    let image = Box::pin(repository.image(&history(repository).await.at(timestamp(second * 1000))?)).await?;
    let records: Vec<TieredRecord> = image.records(ranges::all()).try_concat().await?;
    Ok(records.iter().map(|record| String::from_utf8_lossy(&record.key)).collect())
}

async fn windows(repository: &Repository) -> Vec<(i64, i64)> {
    repository.windows().await.unwrap().iter().map(|window| (window.from.as_second(), window.to.as_second())).collect()
}

#[tokio::test]
async fn a_time_selects_the_latest_cut_with_its_parts_and_its_pending_changes() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 3595).await;
    ship(&mut writer, cut(3598), vec![put("a", 3 << 20), put("b", 3 << 20)]).await;
    ship(&mut writer, Cut { pending: vec![put("c", 1)], ..cut(3601) }, Vec::new()).await;
    ship(&mut writer, cut(3604), vec![put("c", 1), flush(), put("d", 1)]).await;
    for (second, keys) in [(3597, ""), (3600, "ab"), (3603, "abc"), (3604, "d")] {
        assert_eq!(keys_at(&repository, second).await.unwrap(), keys, "at {second}");
    }
    assert_eq!(repository.verify_log().await.unwrap(), 3);
}

#[tokio::test]
async fn a_time_without_a_recent_cut_is_refused_unless_the_cluster_was_idle() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 100).await;
    ship(&mut writer, cut(103), vec![put("a", 1)]).await;
    for second in [106, 109, 200, 203] {
        ship(&mut writer, cut(second), Vec::new()).await;
    }
    ship(&mut writer, cut(300), vec![put("b", 1)]).await;
    assert_eq!(windows(&repository).await, [(100, 203), (300, 300)]);
    assert_eq!(repository.verify_log().await.unwrap(), 4);
    assert_eq!(keys_at(&repository, 150).await.unwrap(), "a");
    assert_eq!(keys_at(&repository, 300).await.unwrap(), "ab");
    for second in [99, 213, 299, 310] {
        let error = keys_at(&repository, second).await.unwrap_err().to_string();
        assert!(error.contains("1970-01-01T00:01:40Z to 1970-01-01T00:03:23Z"), "{error}");
    }
}

#[tokio::test]
async fn an_id_selects_the_same_cut_after_later_segments_and_bases() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 100).await;
    ship(&mut writer, cut(103), vec![put("a", 1)]).await;
    let source = history(&repository).await.at(timestamp(107_000)).unwrap();
    let begun = Box::pin(repository.image(&source)).await.unwrap().manifest.summary.id;
    ship(&mut writer, cut(106), vec![put("b", 1)]).await;
    base(&repository, 102).await;
    for (id, count) in [(begun.as_str(), 1), ("b100", 0)] {
        let source = history(&repository).await.with_id(id).unwrap().unwrap();
        let image = Box::pin(repository.image(&source)).await.unwrap();
        let records: Vec<TieredRecord> = image.records(ranges::all()).try_concat().await.unwrap();
        assert_eq!((image.manifest.summary.id.as_str(), records.len()), (id, count));
    }
}

#[tokio::test]
async fn two_writers_do_not_corrupt_a_chain() {
    let (_directory, repository) = open();
    let (mut one, mut two) = (base(&repository, 100).await, base(&repository, 100).await);
    ship(&mut one, cut(102), vec![put("a", 1)]).await;
    ship(&mut two, cut(104), vec![put("a", 1), flush(), put("b", 1)]).await;
    ship(&mut one, cut(106), vec![flush(), put("b", 1), put("c", 1)]).await;
    for (second, keys) in [(102, "a"), (104, "b"), (106, "bc")] {
        assert_eq!(keys_at(&repository, second).await.unwrap(), keys, "at {second}");
    }
    assert_eq!(repository.verify_log().await.unwrap(), 3);
}

#[tokio::test]
async fn a_damaged_or_missing_segment_is_an_error() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 100).await;
    for second in [108, 116, 124] {
        ship(&mut writer, cut(second), vec![put("a", 1)]).await;
    }
    let middle = repository.segments(&log(), 0, writer.head).await.unwrap()[1].path(&log());
    repository.store.put(&middle, "noise".into()).await.unwrap();
    for problem in ["checksum", "is missing"] {
        assert!(repository.verify_log().await.unwrap_err().to_string().contains(problem));
        for second in [120, 124] {
            assert!(keys_at(&repository, second).await.unwrap_err().to_string().contains(problem), "at {second}");
        }
        assert_eq!(keys_at(&repository, 110).await.unwrap(), "a");
        repository.store.delete(&middle).await.unwrap();
    }
}

#[tokio::test]
async fn changes_expire_with_their_base_and_a_later_base_takes_over_the_chain() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 100).await;
    ship(&mut writer, cut(103), vec![put("a", 1)]).await;
    ship(&mut writer, cut(499), Vec::new()).await;
    base(&repository, 500).await;
    ship(&mut writer, cut(502), vec![flush(), put("b", 1)]).await;
    let backups = repository.list().await.unwrap().backups;
    assert_eq!(repository.collect_garbage("test").await.unwrap(), Some(0));

    repository.delete(&backups[0].name).await.unwrap();
    assert!(repository.collect_garbage("test").await.unwrap() > Some(0));
    assert_eq!(windows(&repository).await, [(500, 502)]);
    assert_eq!(keys_at(&repository, 502).await.unwrap(), "b");
    assert_eq!(repository.verify_log().await.unwrap(), 2);

    repository.delete(&backups[1].name).await.unwrap();
    repository.collect_garbage("test").await.unwrap();
    assert!(repository.last_segments(&log()).await.unwrap().is_empty());
}

#[tokio::test]
async fn only_a_scheduled_backup_expires_bases() {
    let (_directory, repository) = open();
    // A backup is due each minute. The others follow gaps.
    for (second, by_count, by_age) in [(60, 0, 0), (120, 0, 0), (130, 0, 0), (180, 1, 0), (235, 1, 0), (240, 3, 2)] {
        base(&repository, second).await;
        let backups = repository.list().await.unwrap().backups;
        let expired = |keep_for| {
            let retention = Retention::new("ours".into(), "nightly".into(), 1, Duration::from_secs(keep_for));
            retention.continuous("* * * * *".parse().unwrap()).expired(&backups, timestamp(second * 1000)).len()
        };
        assert_eq!((expired(0), expired(100)), (by_count, by_age), "at {second}");
    }
}

#[tokio::test]
async fn the_newest_state_before_a_time_is_a_cut_or_a_backup_across_any_gap() {
    let (_directory, repository) = open();
    let mut writer = base(&repository, 100).await;
    ship(&mut writer, cut(103), vec![put("a", 1)]).await;
    assert_eq!(history(&repository).await.latest().unwrap().time(), Some(timestamp(103_000)));
    base(&repository, 900).await;
    let history = history(&repository).await;
    for (limit, base, time) in [(102, "b100", Some(102)), (899, "b100", Some(103)), (900, "b900", None)] {
        let source = history.before(timestamp(limit * 1000), "ours").unwrap();
        assert_eq!((source.base.as_str(), source.time()), (base, time.map(|time| timestamp(time * 1000))));
    }
    assert!(history.before(timestamp(99_000), "ours").is_err());
}
