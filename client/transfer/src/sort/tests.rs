//! The sorter against a map.

use std::{collections::BTreeMap, os::unix::fs::FileExt};

use xxhash_rust::xxh3::xxh3_64;

use super::*;

/// Pushes up to `limit` records. Keys repeat, and some differ only in trailing zeros.
async fn fill(mut sorter: Sorter, limit: u64) -> (Sorted, Vec<(Bytes, Bytes)>) {
    let mut model = BTreeMap::new();
    for number in 0..limit {
        let hash = xxh3_64(&number.to_le_bytes());
        let key = if number.is_multiple_of(4) {
            "key/5".to_owned()
        } else {
            format!("key/{}{}", hash % 997, "\0".repeat((hash % 11) as usize))
        };
        let value = hash.to_string().repeat((hash % 9) as usize);
        sorter.push(key.as_bytes(), value.as_bytes()).await.unwrap();
        model.insert(Bytes::from(key), Bytes::from(value));
        if sorter.is_full() {
            break;
        }
    }
    (sorter.finish().await.unwrap(), model.into_iter().collect())
}

fn merged(sorted: &Sorted) -> Vec<(Bytes, Bytes)> {
    let (mut pairs, mut records) = (Vec::new(), 0);
    // The middle range frees its blocks before its neighbours are read.
    for (start, end) in [("key/2", "key/5"), ("", "key/2"), ("key/5", "")] {
        let (mut merge, earlier) = (sorted.merge(KeyRange::new(start, end).unwrap()), pairs.len());
        while let batch @ SortedBatch { records: 1.., .. } = merge.next_batch(4000, 50).unwrap() {
            records += batch.records;
            pairs.extend(batch.pairs);
        }
        assert!(pairs[earlier..].is_sorted());
    }
    assert_eq!(records, sorted.records());
    pairs.sort();
    pairs
}

#[tokio::test]
async fn disjoint_merges_yield_the_last_record_of_each_key() {
    let (sorted, model) = fill(Sorter::open(1 << 20).unwrap(), 40_000).await;
    assert!(sorted.runs.len() > 3 && merged(&sorted) == model);
    let samples = sorted.samples();
    assert_eq!((&samples[0].0, &samples.last().unwrap().0), (&model[0].0, &model.last().unwrap().0));
}

#[tokio::test]
async fn a_sorter_is_full_before_it_exceeds_its_scratch_space() {
    let (sorted, model) = fill(Sorter::new(tempfile::tempfile().unwrap(), 50_000, 200_000), 40_000).await;
    assert!(sorted.file.metadata().unwrap().len() <= 200_000);
    assert!(merged(&sorted) == model);
}

#[tokio::test]
async fn a_failed_write_fills_the_sorter_and_loses_nothing() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read_only = File::open(file.path()).unwrap();
    let (sorted, model) = fill(Sorter::new(read_only, 50_000, u64::MAX), 40_000).await;
    assert!(sorted.records() < 2000 && merged(&sorted) == model);
}

#[tokio::test]
async fn a_corrupt_scratch_file_fails_the_merge() {
    let (sorted, _) = fill(Sorter::open(50_000).unwrap(), 100).await;
    sorted.file.write_all_at(b"damage", 20).unwrap();
    assert!(sorted.merge(KeyRange::all()).next_batch(4000, 50).is_err());
}
