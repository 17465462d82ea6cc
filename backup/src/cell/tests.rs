//! The backups of cells in a directory, without a cell.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use thermocline_proto::authority::v1::{ExportedRow, Position};

use super::*;
use crate::{Monitor, S3Access};

fn repository() -> (TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("file://{}", directory.path().display()).parse().unwrap();
    (directory, Repository::open(location, &S3Access::default(), None, Monitor::new(Duration::ZERO)).unwrap())
}

fn page(index: u64) -> ExportPage {
    let rows = vec![ExportedRow { key: index.to_string().into(), value: "value".into() }];
    let positions = (index == 0).then(|| Position { position: 70, ..Position::default() }).into_iter().collect();
    ExportPage { rows, positions, ..ExportPage::default() }
}

async fn uncommitted(repository: &Repository, name: &str, second: i64) -> CellBackup {
    let now = Timestamp::from_second(second).unwrap();
    let mut backup = repository.begin_cell_backup(name.parse().unwrap(), second.to_string(), now).await.unwrap();
    for index in 0..5 {
        repository.append_page(&mut backup, page(index)).await.unwrap();
    }
    backup
}

async fn committed(repository: &Repository, name: &str, second: i64) -> CellBackup {
    let backup = uncommitted(repository, name, second).await;
    repository.commit_cell_backup(&backup).await.unwrap();
    backup
}

#[tokio::test]
async fn the_newest_complete_authority_backup_is_read_from_any_page() {
    let (_directory, repository) = repository();
    committed(&repository, "old", 1).await;
    let newest = committed(&repository, "new", 2).await;
    uncommitted(&repository, "interrupted", 3).await;
    assert_eq!(repository.collect_garbage("test").await.unwrap(), Some(0));

    assert_eq!(repository.verify_cell_backup(None).await.unwrap(), newest);
    assert_eq!((newest.rows, newest.highest_version), (5, 70));
    let rest: Vec<_> = repository.cell_pages(&newest, 3).try_collect().await.unwrap();
    assert_eq!(rest, [page(3), page(4)]);
    let again = repository.begin_cell_backup(newest.name, "other".to_owned(), newest.started_at).await;
    assert!(matches!(again, Err(Error::Refused(_))), "{again:?}");
}

#[tokio::test]
async fn a_changed_cut_misplaced_or_missing_file_of_an_authority_backup_is_damage() {
    let (directory, repository) = repository();
    let (other, backup) = (committed(&repository, "other", 1).await, committed(&repository, "ours", 2).await);
    let read = |path: &str| fs::read(directory.path().join(path)).unwrap();
    let (last, manifest) = (backup.page_path(4), format::manifest_path(&backup.name));
    let mut flipped = read(&last);
    *flipped.last_mut().unwrap() ^= 1;
    let shortened = String::from_utf8(read(&manifest)).unwrap().replace("\"pages\":5", "\"pages\":4");
    for (path, content) in [
        (&last, flipped),
        (&last, read(&last)[..10].to_vec()),
        (&last, read(&backup.page_path(3))),
        (&last, read(&other.page_path(4))),
        (&manifest, shortened.into_bytes()),
    ] {
        let intact = read(path);
        fs::write(directory.path().join(path), content).unwrap();
        let error = repository.verify_cell_backup(None).await.unwrap_err();
        assert!(error.is_damage() && error.to_string().contains(path.as_str()), "{error}");
        fs::write(directory.path().join(path), intact).unwrap();
    }
    fs::remove_file(directory.path().join(last)).unwrap();
    assert!(matches!(repository.verify_cell_backup(None).await, Err(Error::Missing(_))));
}

#[tokio::test]
async fn complete_and_incomplete_authority_backups_are_deleted() {
    let (_directory, repository) = repository();
    let kept = committed(&repository, "a-kept", 1).await;
    let (complete, running) = (committed(&repository, "a", 2).await, uncommitted(&repository, "b", 3).await);
    assert_eq!(repository.list_cell_backups().await.unwrap().incomplete, std::slice::from_ref(&running.name));
    for backup in [&complete, &running] {
        assert_eq!(repository.delete_cell_backup(&backup.name).await.unwrap(), backup.bytes);
        assert!(matches!(repository.delete_cell_backup(&backup.name).await, Err(Error::NoBackup(_))));
    }
    assert!(matches!(repository.commit_cell_backup(&running).await, Err(Error::Missing(_))));
    assert!(repository.list_cell_backups().await.unwrap().incomplete.is_empty());
    assert_eq!(repository.verify_cell_backup(None).await.unwrap(), kept);
}

#[tokio::test]
async fn an_authority_backup_gets_a_new_floor_only_in_another_cluster() {
    let (_directory, repository) = repository();
    let backup =
        CellBackup { cell: "old-ledger-0a".to_owned(), version_floor: 9, ..committed(&repository, "a", 1).await };
    assert_eq!(["spare-0a", "old-ledger-0b"].map(|cell| backup.floor_in(cell)), [9, 71]);
}

#[test]
fn an_edited_page_of_an_authority_backup_is_refused_or_round_trips() {
    let intact = crate::format::seal(&page(0)).bytes;
    for at in 0..intact.len() {
        let mut edited = intact.to_vec();
        edited[at] ^= 4;
        fuzz::cell_backup(&edited);
        fuzz::cell_backup(&intact[..at]);
    }
}
