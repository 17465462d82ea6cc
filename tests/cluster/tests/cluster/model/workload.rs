//! The writes before each path: random ones, and those that give every region every kind of record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;
use thermocline_client::KeyRange;
use thermocline_harness::until;

use super::{Path, World};
use crate::contents::{Edit, Entry, Kind, REGIONS, Transaction, census, live, now_ms};

const MUTATIONS: usize = 12;
/// How long a record lives that must have expired when the path begins. It doubles if a slow write misses it.
const SHORT_TTL_MS: u64 = 500;
/// Longer than any step.
const LOCK_TIMEOUT: Duration = Duration::from_hours(1);
const EXPIRED: [Kind; 2] = [Kind::ExpiredCollection, Kind::ExpiredString];
/// The kinds that are made last. The sweeper leaves their garbage alone while a key of the shard is locked.
const TRANSIENT: [Kind; 4] = [Kind::Locked, Kind::Orphans, Kind::ExpiredCollection, Kind::ExpiredString];
const ATTEMPTS: usize = 8;

/// The state in which a path begins.
pub(super) struct Stage {
    /// The stored records. The path removes those that it does not cover.
    pub(super) records: Vec<(Kind, Bytes)>,
    /// It has locked a key of every region. The path ends it.
    pub(super) transaction: Transaction,
    pub(super) commits: bool,
}

pub(super) fn key_of(region: &str, kind: Kind) -> String {
    format!("{region}/{}", kind.label())
}

impl World<'_> {
    /// Edits, replaces and deletes entries. A key keeps its name when its kind changes.
    pub(super) fn mutate(&mut self) -> Result<()> {
        for _ in 0..MUTATIONS {
            let keys: Vec<String> = live(&self.contents).map(|(key, _)| key.clone()).collect();
            let Some(key) = keys.choose(&mut self.random) else { break };
            match self.random.random_range(0..12_u8) {
                0 => self.delete(key)?,
                1 => {
                    self.runtime.block_on(self.clients.grpc.put(key.clone(), "through gRPC"))?;
                    self.contents.insert(key.clone(), Entry::string("through gRPC"));
                }
                2 => {
                    let range = KeyRange::prefix(key.clone());
                    until("the range is deleted", || {
                        Ok(self.runtime.block_on(self.clients.grpc.delete_range(&range))?)
                    })?;
                    self.contents.retain(|other, _| !other.starts_with(key));
                }
                3 | 4 => {
                    let kinds: Vec<_> = self.kinds.iter().copied().filter(|kind| !EXPIRED.contains(kind)).collect();
                    let kind = *kinds.choose(&mut self.random).unwrap();
                    self.write(key, kind)?;
                }
                _ => self.edit(key)?,
            }
        }
        Ok(())
    }

    pub(super) fn stage(&mut self, path: Path) -> Result<Stage> {
        let mut records = self.add_lasting_kinds()?;
        let mut changes = BTreeMap::new();
        for key in REGIONS.map(|region| key_of(region, Kind::Locked)) {
            self.write(&key, Kind::Locked)?;
            let string = self.random.random_bool(0.75).then(|| self.random.random_range(0..1000_u32).to_string());
            records.push((Kind::Locked, key.clone().into()));
            changes.insert(key, string);
        }
        let transaction = self.peers.prepare(changes, LOCK_TIMEOUT)?;
        self.peers.until_locked(REGIONS.len())?;
        for region in REGIONS {
            records.extend(self.add_orphans(region)?);
        }
        records.extend(self.add_expired_kinds(path)?);
        Ok(Stage { records, transaction, commits: self.random.random_bool(0.75) })
    }

    /// Gives every region the kinds that are not transient, and returns their records.
    fn add_lasting_kinds(&mut self) -> Result<Vec<(Kind, Bytes)>> {
        let wanted = REGIONS.into_iter().flat_map(|region| self.kinds.iter().map(move |kind| (region, *kind)));
        let wanted: Vec<_> = wanted.filter(|(_, kind)| !TRANSIENT.contains(kind)).collect();
        // Reads recall stubs, so an older one could be gone before the path begins.
        let mut missing: Vec<_> = wanted.iter().copied().filter(|(_, kind)| *kind == Kind::Stub).collect();
        for _ in 0..ATTEMPTS {
            for &(region, kind) in &missing {
                self.write(&key_of(region, kind), kind)?;
            }
            self.archive_stubs(&missing)?;
            let mut records = census(&self.peers.stored(&self.splits())?);
            // The keys of the transient kinds are about to be overwritten.
            let is_kept = |key: &[u8]| !TRANSIENT.iter().any(|kind| key[2..].starts_with(kind.label().as_bytes()));
            records.retain(|(kind, key)| !TRANSIENT.contains(kind) && is_kept(key));
            let found: BTreeSet<_> = records.iter().map(|(kind, key)| (&key[..1], *kind)).collect();
            missing = wanted.clone();
            missing.retain(|(region, kind)| !found.contains(&(region.as_bytes(), *kind)));
            if missing.is_empty() {
                return Ok(records);
            }
        }
        bail!("the shards do not store these kinds: {missing:?}")
    }

    fn archive_stubs(&self, written: &[(&str, Kind)]) -> Result<()> {
        let stubs = written.iter().filter(|(_, kind)| *kind == Kind::Stub);
        let keys: Vec<_> = stubs.map(|(region, kind)| key_of(region, *kind)).collect();
        if !keys.is_empty() {
            self.peers.until_shipped()?;
        }
        keys.iter().try_for_each(|key| self.peers.archive(key, &format!("{key}\0")))
    }

    fn add_orphans(&mut self, region: &str) -> Result<Vec<(Kind, Bytes)>> {
        let key = key_of(region, Kind::Orphans);
        let entry = Kind::Orphans.generate(0, &mut self.random);
        self.contents.remove(&key);
        for _ in 0..ATTEMPTS {
            self.clients.write(&key, &entry)?;
            self.clients.delete(&key)?;
            let orphans = census(&self.peers.stored_in(&key, &format!("{key}!"))?);
            if !orphans.is_empty() {
                return Ok(orphans);
            }
        }
        bail!("the shard does not store the elements of {key}")
    }

    /// These are the last writes, so that no shard's clock has passed their expiry when the path begins.
    fn add_expired_kinds(&mut self, path: Path) -> Result<Vec<(Kind, Bytes)>> {
        let wanted = EXPIRED.into_iter().flat_map(|kind| REGIONS.map(|region| (kind, key_of(region, kind))));
        let wanted: Vec<_> = wanted.collect();
        for (kind, key) in &wanted {
            self.contents.insert(key.clone(), kind.generate(0, &mut self.random));
        }
        for attempt in 0..ATTEMPTS {
            for (_, key) in &wanted {
                self.clients.write(key, &Entry { expires_at_ms: None, ..self.contents[key].clone() })?;
            }
            let expires_at_ms = now_ms() + (SHORT_TTL_MS << attempt);
            for (_, key) in &wanted {
                self.clients.edit(key, self.contents.get_mut(key).unwrap(), &Edit::Expire(Some(expires_at_ms)))?;
                if path == Path::Edge {
                    self.followers.cache(key)?;
                }
            }
            let was_in_time = now_ms() < expires_at_ms;
            // A scan may return a record up to 100 ms after its expiry.
            std::thread::sleep(Duration::from_millis((expires_at_ms + 150).saturating_sub(now_ms())));
            let tiers = wanted.iter().map(|(_, key)| self.peers.tiers(key.as_bytes())).collect::<Result<Vec<_>>>()?;
            if was_in_time && tiers.iter().all(|tiers| !tiers.is_empty()) {
                return Ok(wanted.into_iter().map(|(kind, key)| (kind, key.into())).collect());
            }
        }
        bail!("the shards do not store the expired records {wanted:?}")
    }

    fn write(&mut self, key: &str, kind: Kind) -> Result<()> {
        let entry = kind.generate(0, &mut self.random);
        self.clients.write(key, &entry)?;
        self.contents.insert(key.to_owned(), entry);
        Ok(())
    }

    pub(super) fn edit(&mut self, key: &str) -> Result<()> {
        let entry = self.contents.get_mut(key).unwrap();
        let edit = Edit::generate(entry, &mut self.random);
        self.clients.edit(key, entry, &edit)
    }

    pub(super) fn delete(&mut self, key: &str) -> Result<()> {
        self.contents.remove(key);
        self.clients.delete(key)
    }
}
