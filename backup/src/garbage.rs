//! Garbage collection: marks the objects of all manifests, and deletes the others. Anything unreadable stops it before it deletes.
//!
//! The marks go through an external sort, and the sweep has those of one directory in memory.

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::try_join_all;
use object_store::ObjectMeta;
use prost::Message;
use thermocline_proto::v1::TieredRecord;

use crate::error::{Error, Result};
use crate::format::{OBJECTS, ObjectRef};
use crate::lock::{Lock, Mode};
use crate::manifest::PageRef;
use crate::ranges;
use crate::repository::Repository;
use crate::sorter::{Sorted, Sorter};

const PAGE_LISTS_AT_ONCE: usize = 32;
/// A directory with more unused objects is listed again.
const UNUSED_PER_LISTING: usize = 100_000;
/// The leading digits of an object's name that mark it. A collision only keeps an unused object.
const MARK_DIGITS: usize = 16;
/// Deletes between two checks of the lock.
const DELETES_AT_ONCE: usize = 32;

impl Repository {
    /// Deletes the objects and changes that no backup uses, and returns their size. Returns `None` while another process writes to the
    /// repository. No two running operations may have the same `holder`.
    ///
    /// # Errors
    /// If the repository is unreachable, or a manifest or an index page is damaged.
    pub async fn collect_garbage(&self, holder: &str) -> Result<Option<u64>> {
        let lock = Lock::new(&self.store, Mode::Exclusive, holder);
        let collect = async {
            match lock.conflict().await? {
                Some(_) => Ok(None),
                None => {
                    let live = Box::pin(self.mark(Sorter::default(), Sorter::default())).await?;
                    let objects = self.sweep(&live, UNUSED_PER_LISTING, &lock).await?;
                    self.expire_changes(&lock).await.map(|changes| Some(objects + changes))
                }
            }
        };
        lock.during(Box::pin(collect)).await
    }

    /// Both sorters are empty. `pages` removes duplicates, so that a page of several backups is read once.
    pub(crate) async fn mark(&self, mut live: Sorter, mut pages: Sorter) -> Result<Sorted> {
        for backup in self.list().await?.intact()? {
            let manifest = match self.manifest(&backup.name).await {
                Err(Error::NoBackup(_)) => continue,
                manifest => manifest?,
            };
            for shards in manifest.shards.chunks(PAGE_LISTS_AT_ONCE) {
                let objects = marks(shards.iter().flat_map(|shard| shard.objects()));
                insert(&mut live, objects).await?;
                for list in self.pages_of_each(shards).await? {
                    insert(&mut pages, encoded(&list)).await?;
                }
            }
            if let Some(overlay) = &manifest.overlay {
                insert(&mut pages, encoded(&overlay.deleted_ranges)).await?;
                insert(&mut pages, encoded(&overlay.changes)).await?;
            }
        }
        let mut batches = pages.finish().entries(ranges::all());
        while let Some(batch) = batches.try_next().await? {
            let batch = decoded(batch)?;
            let objects = marks(batch.iter().map(|page| &page.object));
            insert(&mut live, objects).await?;
            let mut index = self.read_pages(batch);
            while let Some(page) = index.try_next().await? {
                let objects = marks(page.chunks.iter().flat_map(|chunk| chunk.objects()));
                insert(&mut live, objects).await?;
            }
        }
        Ok(live.finish())
    }

    pub(crate) async fn sweep(&self, live: &Sorted, per_listing: usize, lock: &Lock<'_>) -> Result<u64> {
        let mut freed = 0;
        for directory in self.store.list(OBJECTS).await?.common_prefixes {
            let digits = directory.filename().unwrap_or_default().to_ascii_lowercase();
            let end = Bytes::from(format!("{digits}~"));
            let (mut batches, mut used) = (live.entries(Bytes::from(digits)..end), Vec::<u64>::new());
            while let Some(batch) = batches.try_next().await? {
                used.extend(batch.iter().filter_map(|mark| fingerprint(&mark.key)));
            }
            let is_unused = |object: &ObjectMeta| id_of(object).is_some_and(|id| used.binary_search(&id).is_err());
            loop {
                let unused = self.store.find(&directory, per_listing, &is_unused).await?;
                freed += self.delete_all(&unused, lock).await?;
                if unused.len() < per_listing {
                    break;
                }
            }
        }
        Ok(freed)
    }

    /// Returns their size.
    pub(crate) async fn delete_all(&self, unused: &[ObjectMeta], lock: &Lock<'_>) -> Result<u64> {
        let mut freed = 0;
        for batch in unused.chunks(DELETES_AT_ONCE) {
            let deletes: Vec<_> = batch.iter().map(|object| self.store.delete(object.location.as_ref())).collect();
            lock.guard(try_join_all(deletes)).await?;
            freed += batch.iter().map(|object| object.size).sum::<u64>();
        }
        Ok(freed)
    }
}

async fn insert(set: &mut Sorter, keys: Vec<Bytes>) -> Result<()> {
    for key in keys {
        set.put(TieredRecord { key, ..TieredRecord::default() }).await?;
    }
    Ok(())
}

/// They stay in hex, because a sorter drops the keys from FF FF on.
fn marks<'a>(objects: impl Iterator<Item = &'a ObjectRef>) -> Vec<Bytes> {
    objects.filter_map(|object| object.sha256.as_bytes().get(..MARK_DIGITS)).map(Bytes::copy_from_slice).collect()
}

fn encoded(pages: &[PageRef]) -> Vec<Bytes> {
    pages.iter().map(|page| Bytes::from(page.encode_to_vec())).collect()
}

fn decoded(batch: Vec<TieredRecord>) -> Result<Vec<PageRef>> {
    let pages: Result<Vec<PageRef>, _> = batch.into_iter().map(|record| PageRef::decode(record.key)).collect();
    pages.map_err(|error| Error::Scratch(std::io::Error::other(error)))
}

fn fingerprint(name: &[u8]) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(name.get(..MARK_DIGITS)?).ok()?, 16).ok()
}

/// `None` for a foreign file.
fn id_of(object: &ObjectMeta) -> Option<u64> {
    let name = object.location.filename().filter(|name| name.len() == 64)?;
    let path: &str = object.location.as_ref();
    let expected = ObjectRef { sha256: name.to_owned(), size: object.size }.path();
    fingerprint(name.as_bytes()).filter(|_| path == expected)
}
