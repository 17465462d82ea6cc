//! A checksum of RocksDB's MANIFEST, by which a damaged one is refused before RocksDB reads it.
//!
//! RocksDB takes a truncated MANIFEST, or a damaged length in its last block, for a write that a crash cut short. It then opens
//! without the files that the lost records added, and deletes them. So after each flush, compaction and ingestion, the length
//! and checksum of the synced MANIFEST are written beside it. The mark is not synced: an old one covers less, and a torn one or
//! one of another MANIFEST is ignored.
//!
//! ```text
//! 0..8    the MANIFEST's file number, big-endian like the rest
//! 8..16   its length
//! 16..24  xxh3-64 of so many of its bytes
//! 24..32  xxh3-64 of these 24 bytes
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::event_listener::{CompactionJobInfo, EventListener, FlushJobInfo, IngestionInfo};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const FILE: &str = "manifest-mark";
const PREFIX: &str = "MANIFEST-";

/// Keeps the mark of one database up to date, as its event listener.
#[derive(Clone)]
pub(crate) struct ManifestMark {
    database: PathBuf,
    marked: Arc<Mutex<Prefix>>,
}

/// The first bytes of a MANIFEST.
#[derive(Clone, Default)]
struct Prefix {
    number: u64,
    length: u64,
    hasher: Xxh3,
}

impl Prefix {
    /// Reads on, up to `length` or the end of the file.
    fn extend(&mut self, mut manifest: &File, length: u64) -> io::Result<()> {
        manifest.seek(SeekFrom::Start(self.length))?;
        let (mut rest, mut buffer) = (manifest.take(length - self.length), vec![0; 64 << 10]);
        loop {
            let read = rest.read(&mut buffer)?;
            if read == 0 {
                return Ok(());
            }
            self.hasher.update(&buffer[..read]);
            self.length += read as u64;
        }
    }

    fn fields(&self) -> [u64; 3] {
        [self.number, self.length, self.hasher.digest()]
    }
}

impl ManifestMark {
    /// The mark of the database in this directory.
    pub(crate) fn new(database: &Path) -> Self {
        Self { database: database.to_owned(), marked: Arc::default() }
    }

    /// Marks the MANIFEST as it is now. After a failure the mark stays behind, which it may.
    pub(crate) fn update(&self) {
        if let Err(error) = self.try_update() {
            tracing::warn!(%error, database = %self.database.display(), "cannot record the checksum of the MANIFEST");
        }
    }

    fn try_update(&self) -> io::Result<()> {
        let mut marked = self.marked.lock();
        let Some((number, path)) = current(&self.database)? else { return Ok(()) };
        let mut prefix = if marked.number == number { marked.clone() } else { Prefix { number, ..Prefix::default() } };
        let manifest = File::open(path)?;
        prefix.extend(&manifest, u64::MAX)?;
        if prefix.fields() == marked.fields() {
            return Ok(());
        }
        // Another thread may have appended a record that it has not synced yet.
        manifest.sync_data()?;
        let mut bytes = prefix.fields().map(u64::to_be_bytes).concat();
        bytes.extend(xxh3_64(&bytes).to_be_bytes());
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(self.database.join(FILE))?;
        file.write_all_at(&bytes, 0)?;
        *marked = prefix;
        Ok(())
    }
}

impl EventListener for ManifestMark {
    fn on_flush_completed(&self, _: &FlushJobInfo) {
        self.update();
    }

    fn on_compaction_completed(&self, _: &CompactionJobInfo) {
        self.update();
    }

    fn on_external_file_ingested(&self, _: &IngestionInfo) {
        self.update();
    }
}

/// The path of the database's MANIFEST, if it no longer begins with the bytes that were marked.
pub(crate) fn damaged_manifest(database: &Path) -> io::Result<Option<PathBuf>> {
    let (Some(mark), Some((number, path))) = (read_mark(database)?, current(database)?) else { return Ok(None) };
    let [marked_number, length, _] = mark;
    if marked_number != number {
        return Ok(None);
    }
    let mut prefix = Prefix { number, ..Prefix::default() };
    prefix.extend(&File::open(&path)?, length)?;
    Ok((prefix.fields() != mark).then_some(path))
}

fn read_mark(database: &Path) -> io::Result<Option<[u64; 3]>> {
    let bytes = read_or_empty(&database.join(FILE))?;
    let ([number, length, checksum, seal], []) = bytes.as_chunks::<8>() else { return Ok(None) };
    let fields = [*number, *length, *checksum];
    Ok((xxh3_64(fields.as_flattened()).to_be_bytes() == *seal).then(|| fields.map(u64::from_be_bytes)))
}

/// The number and path of the MANIFEST that `CURRENT` names. RocksDB itself refuses a `CURRENT` that names none.
fn current(database: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    let bytes = read_or_empty(&database.join("CURRENT"))?;
    let text = String::from_utf8_lossy(&bytes);
    let name = text.trim_end();
    let number = name.strip_prefix(PREFIX).and_then(|number| number.parse().ok());
    Ok(number.map(|number| (number, database.join(name))))
}

fn read_or_empty(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: &[u8] = b"first record, second record";

    /// A directory whose MANIFEST was marked in two steps.
    fn marked() -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let (mark, manifest) = (ManifestMark::new(folder.path()), folder.path().join("MANIFEST-000005"));
        fs::write(folder.path().join("CURRENT"), "MANIFEST-000005\n").unwrap();
        for length in [12, BYTES.len()] {
            fs::write(&manifest, &BYTES[..length]).unwrap();
            mark.try_update().unwrap();
        }
        (folder, manifest)
    }

    #[test]
    fn every_truncation_and_flipped_byte_is_found_and_a_longer_manifest_is_whole() {
        let (folder, manifest) = marked();
        let is_damaged = |bytes: &[u8]| {
            fs::write(&manifest, bytes).unwrap();
            damaged_manifest(folder.path()).unwrap().is_some()
        };
        for at in 0..BYTES.len() {
            let mut flipped = BYTES.to_vec();
            flipped[at] ^= 1;
            assert!(is_damaged(&flipped) && is_damaged(&BYTES[..at]), "at {at}");
        }
        assert!(!is_damaged(BYTES) && !is_damaged(&[BYTES, b", third"].concat()));
    }

    #[test]
    fn a_torn_mark_and_that_of_another_manifest_are_ignored() {
        let (folder, manifest) = marked();
        fs::write(&manifest, b"").unwrap();
        let mark = fs::read(folder.path().join(FILE)).unwrap();
        for torn in [&mark[..20], &[&mark[..31], &[!mark[31]]].concat()] {
            fs::write(folder.path().join(FILE), torn).unwrap();
            assert_eq!(damaged_manifest(folder.path()).unwrap(), None);
        }
        fs::write(folder.path().join(FILE), mark).unwrap();
        assert_eq!(damaged_manifest(folder.path()).unwrap(), Some(manifest));
        fs::write(folder.path().join("CURRENT"), "MANIFEST-000009\n").unwrap();
        assert_eq!(damaged_manifest(folder.path()).unwrap(), None);
    }
}
