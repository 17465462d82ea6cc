//! Changes on top of snapshots, against a model.

use std::ops::Range;

use bytes::Bytes;
use thermocline_proto::v1::record_change::Kind;
use thermocline_proto::v1::{KeyInterval, RecordChange};

use super::*;
use crate::sorter::{Sorted, Sorter};

fn keys(numbers: Range<u64>) -> Range<Bytes> {
    record(numbers.start, 0).1.key..record(numbers.end, 0).1.key
}

/// Applies random changes to `model`, and to a sorter that spills over several levels.
async fn change(model: &mut Records, seed: u64) -> Sorted {
    let (base, mut sorter) = (model.clone(), Sorter::with_memory(4 << 10));
    for position in 1..=600_u64 {
        let random = xxh3_64_with_seed(&position.to_le_bytes(), seed);
        let (number, put) = record(random % 300, random);
        let span = number..number + (random >> 16) % 20;
        let kind = match (random >> 32) % 20 {
            0 => {
                sorter.forget(&keys(span.clone()));
                model.retain(|number, _| !span.contains(number));
                model.extend(base.range(span).map(|(number, record)| (*number, record.clone())));
                continue;
            }
            1 => {
                model.retain(|number, _| !span.contains(number));
                let Range { start, end } = keys(span);
                Kind::DeleteRange(KeyInterval { start, end })
            }
            2..6 => {
                model.remove(&number);
                Kind::Delete(put.key)
            }
            _ => {
                model.insert(number, put.clone());
                Kind::Put(put)
            }
        };
        sorter.push(vec![RecordChange { position, kind: Some(kind) }]).await.unwrap();
    }
    sorter.finish()
}

#[tokio::test]
async fn an_image_applies_the_overlay_and_later_changes_after_garbage_collection() {
    for seed in 0..3 {
        let ((_directory, repository), mut model) = (open(None), records(200, 0));
        store(&repository, 1, &model).await;
        let mut manifest = repository.select(None).await.unwrap();
        let changes = change(&mut model, seed).await;
        manifest.overlay = ShardWriter::new(&repository, false).write_overlay(&changes).await.unwrap();
        let encoded = manifest.encode().unwrap();
        assert!(encoded.starts_with(br#"{"format":2,"#));
        repository.store.put(&manifest.summary.name.path(), encoded.into()).await.unwrap();
        assert_eq!(repository.collect_garbage("test").await.unwrap(), Some(0));
        assert_newest_is(&repository, &model).await;
        assert_eq!(verify(&repository, None).await.unwrap().records, model.len() as u64);
        let image = Image::new(&repository, manifest).with_changes(change(&mut model, seed + 100).await);
        for span in [0..400, 17..18, 50..50, 101..250] {
            let found = image.records(keys(span.clone())).try_concat().await.unwrap();
            assert!(found.iter().eq(model.range(span.clone()).map(|(_, record)| record)), "seed {seed}, {span:?}");
        }
    }
}

#[tokio::test]
async fn a_backup_without_changes_has_the_first_format() {
    let (_directory, repository) = open(None);
    let overlay = ShardWriter::new(&repository, false).write_overlay(&Sorted::default()).await.unwrap();
    let manifest = Manifest { summary: summary("idle", 1), shards: Vec::new(), cut: None, overlay };
    assert!(manifest.encode().unwrap().starts_with(br#"{"format":1,"#));
}

#[tokio::test]
async fn a_range_needs_only_its_own_chunks() {
    let (directory, repository) = open(None);
    store(&repository, 1, &records(7000, 0)).await;
    let image = Image::new(&repository, repository.select(None).await.unwrap());
    let page: format::Page = repository.read(&image.manifest.shards[0].pages[0].object).await.unwrap();
    for (_, chunk) in page.chunks.iter().enumerate().filter(|(number, _)| *number != 1) {
        fs::remove_file(directory.path().join(chunk.base.path())).unwrap();
    }
    let samples = image.samples(ranges::all()).await.unwrap();
    assert_eq!(samples.iter().map(|sample| sample.bytes).sum::<u64>(), 7000 * (11 + 1024));
    let first = samples[0].records * 2;
    assert_eq!(image.records(keys(first..first + 20)).try_concat().await.unwrap().len(), 10);
}

#[tokio::test]
async fn a_repeated_export_replaces_the_earlier_snapshots_of_its_range() {
    let (_directory, repository) = open(None);
    let mut pieces: Vec<Piece> = Vec::new();
    // The second export breaks off, and the first shard has split when it is exported again.
    let exports = [(0..9, 1, Some(5)), (5..9, 6, None), (5..9, 7, Some(9)), (0..5, 2, Some(3)), (3..5, 4, Some(5))];
    for (rest, number, end) in exports {
        pieces.extend([Piece::Begin(keys(rest)), Piece::Data(vec![record(number, 0).1])]);
        pieces.extend(end.map(|end| Piece::End(ExportEnd { next_key: record(end, 0).1.key, ..ExportEnd::default() })));
    }
    let writer = ShardWriter::new(&repository, true);
    let (shards, bytes) = writer
        .write_shards(&Previous::new(&repository, Vec::new()), vec![stream::iter(pieces).map(Ok).boxed()])
        .await
        .unwrap();
    assert_eq!(bytes, 3 * (11 + 1024));
    let image = Image::new(&repository, Manifest { summary: summary("1", 1), shards, cut: None, overlay: None });
    let found = image.records(ranges::all()).try_concat().await.unwrap();
    assert!(found == [2, 4, 7].map(|number| record(number, 0).1));
}
