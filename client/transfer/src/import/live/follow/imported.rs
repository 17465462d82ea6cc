//! The keys that this import has written, so that it deletes no others.

use xxhash_rust::xxh3::xxh3_128;

use super::{error::Result, scratch::Scratch, write::Key};

const SCHEMA: &str = "CREATE TABLE live (db, hash, PRIMARY KEY (db, hash)) WITHOUT ROWID;
    CREATE TABLE stale (db, hash, PRIMARY KEY (db, hash)) WITHOUT ROWID";

/// Whose a key of the cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The source may have it.
    Source,
    /// The source had it, and its deletion is not confirmed.
    Stale,
    Cluster,
}

/// Every key that the source has is live.
pub(super) struct Imported(Scratch);

impl Imported {
    pub(super) fn new() -> Result<Self> {
        Scratch::new(SCHEMA).map(Self)
    }

    pub(super) fn origin(&self, key: &Key) -> Result<Origin> {
        Ok(if self.0.value("SELECT count(*) FROM live WHERE db = ? AND hash = ?", row(key))? {
            Origin::Source
        } else if self.0.value("SELECT count(*) FROM stale WHERE db = ? AND hash = ?", row(key))? {
            Origin::Stale
        } else {
            Origin::Cluster
        })
    }

    /// Returns whether the source cannot have had the key.
    pub(super) fn add(&mut self, key: &Key) -> Result<bool> {
        self.0.change("INSERT OR IGNORE INTO live VALUES (?, ?)", row(key))
    }

    /// Returns whether the key was live.
    pub(super) fn remove(&mut self, key: &Key) -> Result<bool> {
        let was_live = self.0.change("DELETE FROM live WHERE db = ? AND hash = ?", row(key))?;
        if was_live {
            self.0.change("INSERT OR IGNORE INTO stale VALUES (?, ?)", row(key))?;
        }
        Ok(was_live)
    }

    pub(super) fn remove_database(&mut self, database: u8) -> Result<()> {
        self.0.change("INSERT OR IGNORE INTO stale SELECT * FROM live WHERE db = ?", [database])?;
        self.0.change("DELETE FROM live WHERE db = ?", [database]).map(drop)
    }

    pub(super) fn has_stale(&self, database: u8) -> Result<bool> {
        self.0.value("SELECT EXISTS (SELECT * FROM stale WHERE db = ?)", [database])
    }

    /// The cluster no longer has any stale key.
    pub(super) fn confirm_deletions(&mut self) -> Result<()> {
        self.0.change("DELETE FROM stale", ()).map(drop)
    }
}

fn row(key: &Key) -> (u8, [u8; 16]) {
    (key.database, xxh3_128(&key.name).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::super::testing::key;
    use super::*;

    #[test]
    fn a_key_whose_deletion_was_lost_is_still_stale_after_a_new_snapshot() {
        let mut imported = Imported::new().unwrap();
        assert_eq!(
            ["kept", "dropped", "deleted", "kept"].map(|name| imported.add(&key(name)).unwrap()),
            [true, true, true, false]
        );
        assert_eq!(["deleted", "other"].map(|name| imported.remove(&key(name)).unwrap()), [true, false]);
        imported.remove_database(0).unwrap();
        imported.add(&key("kept")).unwrap();
        let origins = |imported: &Imported| {
            ["kept", "dropped", "deleted", "other"].map(|name| imported.origin(&key(name)).unwrap())
        };
        assert_eq!(origins(&imported), [Origin::Source, Origin::Stale, Origin::Stale, Origin::Cluster]);
        imported.confirm_deletions().unwrap();
        assert_eq!(origins(&imported), [Origin::Source, Origin::Cluster, Origin::Cluster, Origin::Cluster]);
    }
}
