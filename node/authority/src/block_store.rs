//! Keeps recent blocks, one file each, for validators that have not applied them yet. Calls block.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use thermocline_authority_client::signing::Hash;

use crate::block::Block;
use crate::error::{Error, Result};
use crate::files::{self, Fsync};

/// Added to each block's size, so that the byte limit also bounds the number of files.
const FILE_OVERHEAD: u64 = 8 << 10;
const CACHED_BLOCKS: usize = 3;

pub(crate) struct BlockStore {
    directory: PathBuf,
    index: Mutex<Index>,
    /// Makes a second writer of a block wait until the first has synced it.
    writing: Mutex<()>,
}

#[derive(Default)]
struct Index {
    entries: HashMap<Hash, Entry>,
    by_height: BTreeSet<(u64, Hash)>,
    bytes: u64,
    cached: VecDeque<Arc<Block>>,
}

#[derive(Clone, Copy)]
struct Entry {
    height: u64,
    bytes: u64,
}

impl Index {
    fn insert(&mut self, digest: Hash, height: u64, size: u64) {
        self.entries.insert(digest, Entry { height, bytes: size + FILE_OVERHEAD });
        self.by_height.insert((height, digest));
        self.bytes += size + FILE_OVERHEAD;
    }
}

impl BlockStore {
    pub(crate) fn open(directory: PathBuf) -> Result<Self> {
        files::create_directory(&directory)?;
        let mut index = Index::default();
        for path in files::list(&directory)? {
            match parse_name(&path) {
                Some((height, digest)) => {
                    index.insert(digest, height, path.metadata().map_err(Error::file("read", &path))?.len())
                }
                None => files::remove(&path)?,
            }
        }
        Ok(Self { directory, index: Mutex::new(index), writing: Mutex::default() })
    }

    /// It does not block.
    pub(crate) fn bytes(&self) -> u64 {
        self.index.lock().bytes
    }

    /// One of the blocks stored last. It does not block.
    pub(crate) fn cached(&self, digest: &Hash) -> Option<Arc<Block>> {
        self.index.lock().cached.iter().find(|block| block.digest == *digest).cloned()
    }

    /// A damaged block is dropped, so that it is fetched again.
    pub(crate) fn get(&self, digest: &Hash) -> Result<Option<Arc<Block>>> {
        let Some(entry) = self.index.lock().entries.get(digest).copied() else { return Ok(None) };
        let block = files::read(&self.path(entry.height, digest))?.and_then(|bytes| Block::decode(bytes.into()).ok());
        let block = block.filter(|block| block.digest == *digest);
        if block.is_none() {
            self.remove(digest)?;
        }
        Ok(block.map(Arc::new))
    }

    pub(crate) fn put(&self, block: &Arc<Block>, fsync: Fsync) -> Result<()> {
        let _writing = self.writing.lock();
        if self.index.lock().entries.contains_key(&block.digest) {
            return Ok(());
        }
        files::write(&self.path(block.height, &block.digest), &block.encoded, fsync)?;
        let mut index = self.index.lock();
        index.insert(block.digest, block.height, block.encoded.len() as u64);
        index.cached.push_front(Arc::clone(block));
        index.cached.truncate(CACHED_BLOCKS);
        Ok(())
    }

    /// Removes the oldest blocks below `height` until at most `bytes` remain.
    pub(crate) fn prune(&self, height: u64, bytes: u64) -> Result<()> {
        while let Some(digest) = self.next_to_prune(height, bytes) {
            self.remove(&digest)?;
        }
        Ok(())
    }

    pub(crate) fn next_to_prune(&self, height: u64, bytes: u64) -> Option<Hash> {
        let index = self.index.lock();
        index.by_height.first().filter(|(oldest, _)| *oldest < height && index.bytes > bytes).map(|(_, digest)| *digest)
    }

    fn remove(&self, digest: &Hash) -> Result<()> {
        let _writing = self.writing.lock();
        let mut index = self.index.lock();
        let Some(entry) = index.entries.remove(digest) else { return Ok(()) };
        index.by_height.remove(&(entry.height, *digest));
        index.bytes -= entry.bytes;
        drop(index);
        files::remove(&self.path(entry.height, digest))
    }

    fn path(&self, height: u64, digest: &Hash) -> PathBuf {
        self.directory.join(format!("{height}-{}", BASE64.encode(digest)))
    }
}

fn parse_name(path: &Path) -> Option<(u64, Hash)> {
    let (height, digest) = path.file_name()?.to_str()?.split_once('-')?;
    Some((height.parse().ok()?, BASE64.decode(digest).ok()?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixtures::block;

    #[test]
    fn pruning_spares_unapplied_blocks_and_damaged_ones_can_be_stored_again() {
        let directory = tempfile::tempdir().unwrap();
        let open = || BlockStore::open(directory.path().to_owned()).unwrap();
        let blocks = [1, 2, 3, 4].map(|height| Arc::new(block(height, Hash::default(), Vec::new())));
        let store = open();
        blocks.iter().for_each(|block| store.put(block, Fsync::No).unwrap());
        store.prune(3, 0).unwrap();
        std::fs::write(store.path(4, &blocks[3].digest), &blocks[0].encoded).unwrap();

        let store = open();
        let found = || blocks.each_ref().map(|block| store.get(&block.digest).unwrap().is_some());
        assert_eq!(found(), [false, false, true, false]);
        store.put(&blocks[3], Fsync::No).unwrap();
        assert_eq!(found(), [false, false, true, true]);
        assert_eq!(store.bytes(), open().bytes());
    }
}
