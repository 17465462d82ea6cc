//! Receiving a snapshot: its files gather in a folder of their own until all are there, then they are checked and installed.
//! What has arrived stays where the connection breaks or the node restarts.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::Advice;
use thermocline_engine::{EngineError, checksum};
use thermocline_proto::replica::v1 as wire;

/// A snapshot that is not taken in.
#[derive(Debug, thiserror::Error)]
pub enum ArrivalError {
    /// A file or folder cannot be read or written.
    #[error("cannot {attempt} {}", path.display())]
    Io {
        /// What was attempted.
        attempt: &'static str,
        /// Which.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// A file cannot be summed.
    #[error("cannot compute the checksum of a snapshot file")]
    Sum(#[from] EngineError),
    /// A name that is no plain file name.
    #[error("the snapshot contains the invalid file name {name:?}")]
    Name {
        /// The name.
        name: String,
    },
    /// A part that does not follow what has arrived.
    #[error("a chunk of {file} starts at offset {offset}, but {have} bytes have been received")]
    Gap {
        /// Of which file.
        file: String,
        /// Where it begins.
        offset: u64,
        /// What is here.
        have: u64,
    },
    /// A file is not what was offered.
    #[error(
        "{file} has {found_bytes} bytes with checksum {found:016x}, expected {bytes} bytes with checksum \
         {expected:016x}"
    )]
    Damaged {
        /// Which.
        file: String,
        /// What was offered.
        bytes: u64,
        /// What was offered.
        expected: u64,
        /// What is here.
        found_bytes: u64,
        /// What is here.
        found: u64,
    },
}

/// The id of the snapshot that a replica was given last, and what its sender was answered.
pub type Given = Option<(String, wire::InstallSnapshotResponse)>;

/// What replicas were given last. An answer may be lost with its connection: then the sender asks again, also while the snapshot is
/// being installed, and is not to send all of it anew.
#[derive(Default)]
pub struct Installed(Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<Given>>>>);

impl Installed {
    /// What a replica was given last; locked while something is being installed for it. Replicas that are no longer here are
    /// forgotten.
    pub fn of(&self, replica: u64, is_here: impl Fn(u64) -> bool) -> Arc<tokio::sync::Mutex<Given>> {
        let mut all = self.0.lock();
        all.retain(|other, given| Arc::strong_count(given) > 1 || is_here(*other));
        Arc::clone(all.entry(replica).or_default())
    }
}

/// The directories in which snapshots gather. A shard can be far larger than the fastest tier, so they use the slowest device.
#[derive(Clone)]
pub struct Directories {
    /// On the slowest tier's device.
    pub slowest: PathBuf,
    /// In the node's root, so that a full slowest device does not keep the meta shard or a hot shard from catching up.
    pub fallback: PathBuf,
}

impl Directories {
    /// The directory of a snapshot that has been offered.
    pub fn of(&self, to: u64, id: &str) -> &Path {
        if holds(&self.fallback, to, id) { &self.fallback } else { &self.slowest }
    }

    /// As [`offered`], in the directory where the snapshot began. `None` if that is on the slowest device, which is now full.
    pub fn offered(
        &self,
        offer: &wire::SnapshotOffer,
        slowest_has_room: bool,
    ) -> Result<Option<Vec<u64>>, ArrivalError> {
        let (chosen, other) = if slowest_has_room && !holds(&self.fallback, offer.to, &offer.id) {
            (&self.slowest, &self.fallback)
        } else if holds(&self.slowest, offer.to, &offer.id) {
            return Ok(None);
        } else {
            (&self.fallback, &self.slowest)
        };
        forget(other, offer.to);
        offered(chosen, offer).map(Some)
    }
}

fn holds(arriving: &Path, to: u64, id: &str) -> bool {
    folder(arriving, to, id).is_ok_and(|path| path.exists())
}

fn io(attempt: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> ArrivalError {
    let path = path.to_owned();
    move |source| ArrivalError::Io { attempt, path, source }
}

fn plain(name: &str) -> Result<&str, ArrivalError> {
    let mut parts = Path::new(name).components();
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(_)), None) => Ok(name),
        _ => Err(ArrivalError::Name { name: name.to_owned() }),
    }
}

/// Where a snapshot gathers: `arriving/<replica>/<id>`.
pub fn folder(arriving: &Path, to: u64, id: &str) -> Result<PathBuf, ArrivalError> {
    Ok(arriving.join(to.to_string()).join(plain(id)?))
}

/// Makes room for a snapshot, and forgets another one for the same replica; how much of each file is here.
pub fn offered(arriving: &Path, offer: &wire::SnapshotOffer) -> Result<Vec<u64>, ArrivalError> {
    let folder = folder(arriving, offer.to, &offer.id)?;
    let of_replica = arriving.join(offer.to.to_string());
    std::fs::create_dir_all(&folder).map_err(io("create", &folder))?;
    for other in std::fs::read_dir(&of_replica).map_err(io("list", &of_replica))? {
        let path = other.map_err(io("list", &of_replica))?.path();
        if path != folder {
            std::fs::remove_dir_all(&path).map_err(io("remove", &path))?;
        }
    }
    offer.files.iter().map(|file| have(&folder.join(plain(&file.name)?))).collect()
}

fn have(path: &Path) -> Result<u64, ArrivalError> {
    match std::fs::metadata(path) {
        Ok(found) => Ok(found.len()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(io("stat", path)(error)),
    }
}

/// Adds a part to its file.
pub fn part(arriving: &Path, part: &wire::SnapshotPart) -> Result<(), ArrivalError> {
    let path = folder(arriving, part.to, &part.id)?.join(plain(&part.file)?);
    let have = have(&path)?;
    if have != part.offset {
        return Err(ArrivalError::Gap { file: part.file.clone(), offset: part.offset, have });
    }
    // At its offset, not at the end: a part of a stream that broke may be written after the next stream has brought it again, and
    // the file may be a table of the store by then.
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).open(&path).map_err(io("open", &path))?;
    file.write_all_at(&part.content, part.offset).map_err(io("write", &path))?;
    // The device begins with it now. Left to the end, all of the file would be written at once, and on some file systems every
    // sync of a log waits for that. Only a hint: the end checks and syncs.
    let _ = rustix::fs::fadvise(&file, part.offset, NonZeroU64::new(part.content.len() as u64), Advice::DontNeed);
    Ok(())
}

/// Checks that heat and manifest are what was offered; the engine checks the tables by that manifest. A damaged file is removed, so
/// that the sender begins anew.
pub fn checked(arriving: &Path, offer: &wire::SnapshotOffer) -> Result<PathBuf, ArrivalError> {
    let folder = folder(arriving, offer.to, &offer.id)?;
    for file in offer.files.iter().filter(|file| !file.name.ends_with(".sst")) {
        let path = folder.join(plain(&file.name)?);
        let (found_bytes, found) = checksum(&path)?;
        if (found_bytes, found) != (file.bytes, file.checksum) {
            std::fs::remove_file(&path).map_err(io("remove", &path))?;
            let (file, bytes, expected) = (file.name.clone(), file.bytes, file.checksum);
            return Err(ArrivalError::Damaged { file, bytes, expected, found_bytes, found });
        }
    }
    Ok(folder)
}

/// Removes what has arrived for a replica.
pub fn forget(arriving: &Path, to: u64) {
    let of_replica = arriving.join(to.to_string());
    if let Err(error) = std::fs::remove_dir_all(&of_replica)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %of_replica.display(), %error, "cannot remove the files of an installed snapshot");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn offer(content: &[u8]) -> wire::SnapshotOffer {
        let file = wire::SnapshotFile {
            name: "heat.bin".to_owned(),
            bytes: content.len() as u64,
            checksum: xxhash_rust::xxh3::xxh3_64(content),
        };
        wire::SnapshotOffer { to: 7, id: "s1".to_owned(), files: vec![file] }
    }

    fn send(offset: u64, content: &'static [u8]) -> wire::SnapshotPart {
        let (id, file) = ("s1".to_owned(), "heat.bin".to_owned());
        wire::SnapshotPart { to: 7, id, file, offset, content: content.into() }
    }

    #[test]
    fn what_has_arrived_is_not_sent_again_and_a_part_that_does_not_follow_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let offer = offer(b"abcdef");
        assert_eq!(offered(folder.path(), &offer).unwrap(), [0]);
        part(folder.path(), &send(0, b"abc")).unwrap();
        assert_eq!(offered(folder.path(), &offer).unwrap(), [3]);
        assert!(matches!(part(folder.path(), &send(4, b"ef")), Err(ArrivalError::Gap { have: 3, .. })));
        part(folder.path(), &send(3, b"def")).unwrap();
        assert!(checked(folder.path(), &offer).is_ok());
    }

    #[test]
    fn a_node_that_is_killed_after_any_byte_of_a_part_goes_on_from_there() {
        const CONTENT: &[u8] = b"abcdef";
        let offer = offer(CONTENT);
        for written in 0..=CONTENT.len() {
            let folder = tempfile::tempdir().unwrap();
            offered(folder.path(), &offer).unwrap();
            // What the killed one had written of it.
            part(folder.path(), &send(0, &CONTENT[..written])).unwrap();
            assert_eq!(offered(folder.path(), &offer).unwrap(), [written as u64]);
            part(folder.path(), &send(written as u64, &CONTENT[written..])).unwrap();
            let whole = checked(folder.path(), &offer).unwrap().join("heat.bin");
            assert_eq!(std::fs::read(whole).unwrap(), CONTENT, "killed after {written} bytes");
        }
    }

    #[test]
    fn a_snapshot_gathers_on_the_slowest_device_unless_that_is_full_when_it_begins() {
        let node = tempfile::tempdir().unwrap();
        let directories = Directories { slowest: node.path().join("cold"), fallback: node.path().join("root") };
        let first = offer(b"abcdef");
        assert_eq!(directories.offered(&first, true).unwrap(), Some(vec![0]));
        part(&directories.slowest, &send(0, b"abc")).unwrap();
        assert_eq!(directories.offered(&first, false).unwrap(), None);
        assert_eq!(directories.offered(&first, true).unwrap(), Some(vec![3]));
        assert_eq!(directories.of(7, "s1"), directories.slowest.as_path());

        let second = wire::SnapshotOffer { id: "s2".to_owned(), ..first };
        for has_room in [false, true] {
            assert_eq!(directories.offered(&second, has_room).unwrap(), Some(vec![0]));
            assert_eq!(directories.of(7, "s2"), directories.fallback.as_path());
            assert!(!directories.slowest.join("7").exists());
        }
    }

    #[test]
    fn a_damaged_file_is_not_installed_and_is_sent_anew() {
        let folder = tempfile::tempdir().unwrap();
        let offer = offer(b"abcdef");
        offered(folder.path(), &offer).unwrap();
        part(folder.path(), &send(0, b"abcdeX")).unwrap();
        assert!(matches!(checked(folder.path(), &offer), Err(ArrivalError::Damaged { .. })));
        assert_eq!(offered(folder.path(), &offer).unwrap(), [0]);
    }

    #[test]
    fn who_asks_while_a_snapshot_is_installed_hears_of_it_afterwards() {
        let installed = Installed::default();
        let of = |replica| installed.of(replica, |_| true).try_lock_owned();
        let mut installing = of(7).unwrap();
        assert!(of(7).is_err());
        assert!(of(8).unwrap().is_none(), "others are not waited for");
        *installing = Some(("s1".to_owned(), wire::InstallSnapshotResponse::default()));
        drop(installing);
        assert_eq!(of(7).unwrap().as_ref().unwrap().0, "s1");
    }

    #[test]
    fn replicas_that_are_gone_are_forgotten_once_nothing_is_installed_for_them() {
        let installed = Installed::default();
        let installing = installed.of(7, |_| true).try_lock_owned().unwrap();
        drop(installed.of(8, |_| true));
        let remembered = || {
            drop(installed.of(9, |replica| replica == 9));
            installed.0.lock().keys().copied().collect::<Vec<u64>>()
        };
        assert_eq!(remembered(), [7, 9]);
        drop(installing);
        assert_eq!(remembered(), [9]);
    }

    #[test]
    fn names_that_lead_elsewhere_are_refused() {
        for name in ["../x", "/etc/x", "a/b", "", ".."] {
            assert!(matches!(plain(name), Err(ArrivalError::Name { .. })), "{name}");
        }
        assert!(plain("0010-000000000001.sst").is_ok());
    }
}
