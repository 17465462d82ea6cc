//! Large backups, from synthetic metadata.

use bytes::Bytes;
use thermocline_proto::v1::{Cut, Positions};

use super::*;
use crate::format::{ChunkRef, ObjectRef, Page, hex, seal};
use crate::manifest::{CutRef, PageRef};
use crate::repository::MAX_MANIFEST_BYTES;
use crate::sorter::Sorter;

/// Its name starts with `number`.
fn object(number: u16) -> ObjectRef {
    ObjectRef { sha256: format!("{number:04x}").repeat(16), size: 700_000 }
}

/// The pages of a shard of 4 GiB, with keys of 24 bytes.
fn pages_of_a_shard() -> Vec<PageRef> {
    vec![PageRef { object: object(0), last_key: hex(&[7; 24]), records: 350_000 }; 100]
}

/// A writer that has filled the manifest's room for pages, and its shards. The last has a page list.
async fn filled(repository: &Repository) -> (ShardWriter, Vec<Shard>) {
    let (writer, mut shards) = (ShardWriter::new(repository, true), Vec::<Shard>::new());
    while shards.last().is_none_or(|shard| shard.page_list.is_none()) {
        assert!(shards.len() < 1000);
        shards.push(writer.attach(Shard::default(), pages_of_a_shard()).await.unwrap());
    }
    (writer, shards)
}

async fn publish(repository: &Repository, shards: Vec<Shard>) -> BackupName {
    let manifest = Manifest { summary: summary("1", 1), shards, cut: None, overlay: None };
    repository.store.put(&manifest.summary.name.path(), manifest.encode().unwrap().into()).await.unwrap();
    manifest.summary.name
}

#[tokio::test]
async fn the_manifest_of_100_tb_takes_under_half_of_its_limit() {
    const SHARDS: usize = 25_000;
    let (_directory, repository) = open(None);
    let (_, mut shards) = filled(&repository).await;
    let (page_list, end_key) = (shards.pop().unwrap().page_list, hex(&[7; 24]));
    shards.resize_with(SHARDS, || Shard {
        end_key: end_key.clone(),
        highest_version: u64::MAX,
        heat: object(1),
        pages: Vec::new(),
        page_list: page_list.clone(),
        etag: "0".repeat(46),
    });
    assert_eq!(shards.iter().map(Shard::records).sum::<u64>(), SHARDS as u64 * 35_000_000);
    let positions =
        Positions { bounds: vec![Bytes::from_static(&[7; 24]); SHARDS + 1], positions: vec![u64::MAX; SHARDS] };
    let cut = Some(CutRef::new(&Cut { positions: Some(positions), ..Cut::default() }));
    let encoded = Manifest { summary: summary("1", 1), shards, cut, overlay: None }.encode().unwrap();
    assert!(encoded.starts_with(br#"{"format":3,"#));
    assert!((encoded.len() as u64) < MAX_MANIFEST_BYTES / 2, "{}", encoded.len());
}

#[tokio::test]
async fn a_page_list_serves_restores_patches_and_garbage_collection() {
    let ((directory, repository), mut data) = (open(None), records(100, 0));
    let mut shard = write(&repository, 1, Vec::new(), &data).await.shards.remove(0);
    let ((writer, _), pages) = (filled(&repository).await, std::mem::take(&mut shard.pages));
    let shard = writer.attach(shard, pages).await.unwrap();
    let list = shard.page_list.as_ref().unwrap().object.path();
    let name = publish(&repository, vec![shard]).await;
    repository.collect_garbage("test").await.unwrap().unwrap();
    assert_newest_is(&repository, &data).await;

    data.extend([record(2, 1)]);
    let next = write(&repository, 2, repository.manifest(&name).await.unwrap().shards, &data).await;
    let page: Page = repository.read(&next.shards[0].pages[0].object).await.unwrap();
    assert!(page.chunks[0].patch.is_some());

    fs::remove_file(directory.path().join(&list)).unwrap();
    // The checkpoints of a restore need no page list.
    let image = Image::new(&repository, repository.manifest(&name).await.unwrap());
    assert_eq!((image.pages_before(b"key00000100"), image.pages_before(b"z")), (0, 1));
    assert_eq!(image.key_after_pages(1), "key00000198\0");
    assert!(verify(&repository, None).await.unwrap_err().to_string().contains(&list));
    assert!(repository.collect_garbage("test").await.unwrap_err().to_string().contains(&list));
    let next = write(&repository, 3, repository.manifest(&name).await.unwrap().shards, &data).await;
    assert_eq!(next.shards[0].records(), 100);
}

/// Earlier releases store only the number of loaded pages, counted across all shards.
#[tokio::test]
async fn a_checkpoint_counts_pages_as_earlier_releases_do() {
    let (_directory, repository) = open(None);
    let page = |key: u8| PageRef { last_key: hex(&[key]), ..PageRef::default() };
    let shards = ["bd", "", "f"].map(|keys| Shard { pages: keys.bytes().map(page).collect(), ..Shard::default() });
    let manifest = Manifest { summary: summary("1", 1), shards: shards.into(), cut: None, overlay: None };
    let image = Image::new(&repository, manifest);
    for (pages, next_key) in [(0, ""), (1, "b\0"), (2, "d\0"), (3, "f\0")] {
        assert_eq!(image.key_after_pages(pages), next_key);
        assert_eq!(image.pages_before(next_key.as_bytes()), pages);
    }
    assert_eq!(image.pages_before(b"d"), 1, "the second page's last key is not loaded yet");
}

#[tokio::test]
async fn garbage_collection_is_exact_when_marks_and_listings_exceed_their_memory() {
    let ((directory, repository), mut pages) = (open(None), Vec::new());
    // Both ends of the range of names are in use.
    let used: Vec<u16> = (0..=u16::MAX).step_by(15).collect();
    for numbers in used.rchunks(64) {
        let chunks = numbers.iter().map(|number| ChunkRef { base: object(*number), ..ChunkRef::default() }).collect();
        pages.push(PageRef { object: repository.upload(seal(&Page { chunks })).await.unwrap(), ..PageRef::default() });
    }
    publish(&repository, vec![Shard { pages, ..Shard::default() }]).await;
    let stored: Vec<u16> = (0..30).chain(u16::MAX - 29..=u16::MAX).collect();
    let foreign = format!("objects/00/nested/{}", object(1).sha256);
    for path in stored.iter().map(|number| object(*number).path()).chain([foreign.clone()]) {
        repository.store.put(&path, Bytes::from_static(b"x")).await.unwrap();
    }
    let live = Box::pin(repository.mark(Sorter::with_memory(16 << 10), Sorter::with_memory(512))).await.unwrap();
    let lock = Lock::new(&repository.store, Mode::Exclusive, "test");
    assert_eq!(Box::pin(repository.sweep(&live, 5, &lock)).await.unwrap(), 56);
    for number in stored {
        assert_eq!(directory.path().join(object(number).path()).exists(), used.contains(&number), "{number}");
    }
    assert!(directory.path().join(foreign).exists());
}
