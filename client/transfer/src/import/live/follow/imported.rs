//! The keys that this import has written, so that it deletes no others. Pure.

use std::collections::HashSet;

use thermocline_structures::keys::DATABASES;
use xxhash_rust::xxh3::xxh3_128;

use super::write::Key;

/// Whose a key of the cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The source may have it.
    Source,
    /// The source had it, and its deletion is not confirmed.
    Stale,
    Cluster,
}

/// The hashes of the names in one database.
#[derive(Default)]
struct Names {
    current: HashSet<u128>,
    stale: HashSet<u128>,
}

/// Every key that the source has is current.
#[derive(Default)]
pub(super) struct Imported([Names; DATABASES as usize]);

impl Imported {
    pub(super) fn origin(&self, key: &Key) -> Origin {
        let (names, hash) = (&self.0[usize::from(key.database)], xxh3_128(&key.name));
        match (names.current.contains(&hash), names.stale.contains(&hash)) {
            (true, _) => Origin::Source,
            (_, true) => Origin::Stale,
            _ => Origin::Cluster,
        }
    }

    /// Returns whether the source cannot have had the key.
    pub(super) fn add(&mut self, key: &Key) -> bool {
        self.0[usize::from(key.database)].current.insert(xxh3_128(&key.name))
    }

    /// Returns whether the key was current.
    pub(super) fn remove(&mut self, key: &Key) -> bool {
        let (names, hash) = (&mut self.0[usize::from(key.database)], xxh3_128(&key.name));
        let was_current = names.current.remove(&hash);
        names.stale.extend(was_current.then_some(hash));
        was_current
    }

    pub(super) fn remove_database(&mut self, database: u8) {
        let Names { current, stale } = &mut self.0[usize::from(database)];
        std::mem::swap(current, stale);
        stale.extend(std::mem::take(current));
    }

    pub(super) fn has_stale(&self, database: u8) -> bool {
        !self.0[usize::from(database)].stale.is_empty()
    }

    /// The cluster no longer has any stale key.
    pub(super) fn confirm_deletions(&mut self) {
        self.0.iter_mut().for_each(|names| names.stale = HashSet::new());
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::key;
    use super::*;

    #[test]
    fn a_key_whose_deletion_was_lost_is_still_stale_after_a_new_snapshot() {
        let mut imported = Imported::default();
        assert_eq!(
            ["kept", "dropped", "deleted", "kept"].map(|name| imported.add(&key(name))),
            [true, true, true, false]
        );
        assert_eq!(["deleted", "other"].map(|name| imported.remove(&key(name))), [true, false]);
        imported.remove_database(0);
        imported.add(&key("kept"));
        let origins =
            |imported: &Imported| ["kept", "dropped", "deleted", "other"].map(|name| imported.origin(&key(name)));
        assert_eq!(origins(&imported), [Origin::Source, Origin::Stale, Origin::Stale, Origin::Cluster]);
        imported.confirm_deletions();
        assert_eq!(origins(&imported), [Origin::Source, Origin::Cluster, Origin::Cluster, Origin::Cluster]);
    }
}
