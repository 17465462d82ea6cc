//! Checkpoints: a store of its own in a new folder, hard-linked where the file system allows.
//!
//! The result opens like any store: `FOLDER/root` and `FOLDER/tiers/NAME`. The mover stays out meanwhile (a lease on
//! everything), so slower tiers stand still; user writes wait only while the fastest tier's last buffer is flushed and
//! `meta` is read, so both are of one moment.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::Components;
use crate::error::{EngineError, IoContext, Result, RocksContext};
use crate::lease::Holder;
use crate::limits::STRIPES;
use crate::range::KeyRange;
use crate::rocks::TierHandle;
use crate::tier::identity;
use crate::tier::{Codecs, Profile, RootLayout, StoreIdentity, TierId, TierIdentity, TierLayout};

/// How long a checkpoint waits for a move or range operation under way.
const PATIENCE: Duration = Duration::from_secs(30);

impl Components {
    pub(crate) fn checkpoint(&self, folder: &Path) -> Result<()> {
        // A repair would empty corrupt blocks of the captured files, and record their quarantine only after `meta` was read.
        let no_repair = self.scrubber.pause_repairs();
        // Only now: a checkpoint that held the guard before may have taken the directory.
        if !is_vacant(folder)? {
            return Err(EngineError::Invalid(format!(
                "{} already exists and is not empty; a checkpoint needs a new or empty directory",
                folder.display()
            )));
        }
        let _lease =
            self.locks.leases.acquire(&self.storage.database, &KeyRange::all(), Holder::RangeOperation, PATIENCE)?;
        let root = RootLayout(folder.join("root"));
        let tiers: Vec<TierIdentity> = self
            .storage
            .tiers
            .iter()
            .map(|t| TierIdentity { path: folder.join("tiers").join(t.name()), ..t.identity.clone() })
            .collect();
        identity::create_folder(&root.database())?;
        identity::create_folder(&root.wal())?;
        for tier in &tiers {
            identity::create_folder(&TierLayout(tier.path.clone()).data())?;
        }
        let exported = |index: usize| tiers[index].path.join("export");
        let no_range_delete = self.locks.tier_capture.lock();
        let slower: Vec<_> = (1..tiers.len()).map(|i| self.storage.database.keep_tier(i)).collect::<Result<_>>()?;
        // Most of the fastest tier is flushed before writers are held up.
        self.storage.buffered.flush(&self.storage.database)?;
        self.storage.database.raw().flush_cf(self.storage.database.tier(0)).attempting("flush the fastest tier")?;
        let (fastest, meta) = {
            let mut all = (0..STRIPES as u32).collect();
            let _no_writers = self.locks.stripes.hold(&mut all);
            self.storage.buffered.flush(&self.storage.database)?;
            (self.storage.database.keep_tier(0)?, self.storage.database.meta_records()?)
        };
        drop(no_range_delete);
        // With writers at work again: to another file system the whole tier is copied.
        let fastest = fastest.export(exported(0), &self.storage.environment)?;
        let slower = slower.into_iter().zip(1..).map(|(kept, i)| kept.export(exported(i), &self.storage.environment));
        let slower: Vec<_> = slower.collect::<Result<_>>()?;
        drop(no_repair);
        let handles = tiers.iter().map(|identity| TierHandle {
            size_bytes: u64::MAX,
            column_family: identity.column_family(),
            data: TierLayout(identity.path.clone()).data(),
            profile: Profile::for_medium(identity.medium),
            codecs: Codecs::from(&Profile::for_medium(identity.medium)),
        });
        let parts = handles.zip(std::iter::once(fastest).chain(slower)).collect();
        self.storage.database.assemble(&root.database(), &root.wal(), parts, &meta)?;

        self.placer.heat.store_at(&root.heat())?;
        for tier in &tiers {
            identity::write(&TierLayout(tier.path.clone()).identity(), tier)?;
        }
        let store = tiers.first().map_or(TierId(0), |t| t.store);
        let format = self.storage.format.version();
        // Last: a folder without it is no finished checkpoint.
        identity::write(&root.identity(), &StoreIdentity { format, store, tiers })
    }
}

/// Whether nothing is at `path`, or an empty directory. The `lost+found` of a newly formatted volume does not count.
fn is_vacant(path: &Path) -> Result<bool> {
    if !path.is_dir() {
        return Ok(!path.exists());
    }
    let mut entries = fs::read_dir(path).on("list", path)?;
    Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}
