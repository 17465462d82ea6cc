//! Opening a store: identities, the database, recovery, background threads.

use std::fs;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::background::Background;
use super::open_error::OpenError;
use super::plan::{self, Plan};
use super::profiles::{Configured, Profiles};
use super::{Components, Engine, lost};
use crate::capacity::Capacity;
use crate::environment::Environment;
use crate::error::{EngineError, IoContext, Result};
use crate::heat::Heat;
use crate::lease::Leases;
use crate::locks::Locks;
use crate::mover::{Mover, forget_swept};
use crate::options::EngineOptions;
use crate::placer::Placer;
use crate::policy::{Policy, ValidPolicy};
use crate::quarantine::Quarantine;
use crate::read::Reader;
use crate::read::cache_split::CacheSplit;
use crate::replica::Replicas;
use crate::rocks::{Database, Opened, Opening, TierHandle};
use crate::row_cache::RowCache;
use crate::scrub::{Scrubber, correct_named_file};
use crate::space::{Space, Watched};
use crate::storage::{Storage, StoreFormat, TierState, copy_identity};
use crate::tier::identity::{self, EXTENDED_FORMAT};
use crate::tier::lock::FolderLock;
use crate::tier::{Codecs, Profile, RootLayout, StoreIdentity, TierIdentity, TierLayout, TierSpec};
use crate::tuning::{JobLimits, Tuning, parallelism};
use crate::write::Writer;
use crate::write::versions::Versions;

impl Engine {
    /// Opens a store, or makes a new one where there is none.
    ///
    /// # Errors
    /// See [`OpenError`]; a store is refused rather than opened without data it once had.
    pub fn open(options: EngineOptions, environment: Environment) -> Result<Self, OpenError> {
        Self::open_tuned(options, &Tuning::default(), environment)
    }

    /// As [`open`](Self::open), with further settings.
    ///
    /// # Errors
    /// As `open`, and if `tuning` names a tier that `options` does not have.
    pub fn open_tuned(options: EngineOptions, tuning: &Tuning, environment: Environment) -> Result<Self, OpenError> {
        let specs = plan::check(&options)?;
        if let Some(name) = tuning.codecs.keys().find(|name| specs.iter().all(|spec| spec.name != **name)) {
            return Err(OpenError::Options(format!(
                "codecs are set for the tier {name}, which the store does not have"
            )));
        }
        let root = plan::root(&options, &specs);
        // Before anything is looked at: of two processes that begin a store at once, one has it and the other changes
        // nothing.
        let mut folder_locks = vec![plan::lock(&root.0, &root.lock())?];
        let plan = plan::plan(root, specs, &environment)?;
        let policy = valid_policy(&options.policy, &plan.tiers)?;
        folder_locks.extend(plan::lock_tiers(&plan)?);
        let components = Arc::new(open_components(&options, tuning, environment, plan, policy, folder_locks)?);
        components.mover.recover()?;
        components.recover_rules()?;
        components.storage.database.set_stall_triggers(true)?;
        components.storage.space.refresh();
        components.placer.tune_placement();
        components.capacity.refresh_backpressure();
        let background = Background::start(&components, &options);
        Ok(Self { background: Arc::new(background), components })
    }
}

fn valid_policy(policy: &Policy, tiers: &[(TierIdentity, TierSpec)]) -> Result<ValidPolicy, OpenError> {
    let names: Vec<&str> = tiers.iter().map(|(identity, _)| identity.name.as_str()).collect();
    fitted(policy, &names).validate(&names).map_err(OpenError::Policy)
}

/// A policy without temperatures means the default ones, for tiers of any name.
pub(super) fn fitted(policy: &Policy, names: &[&str]) -> Policy {
    let mut policy = policy.clone();
    if policy.temperatures.is_empty() || policy.temperatures == Policy::default().temperatures {
        policy.temperatures = Policy::for_tiers(names).temperatures;
    }
    policy
}

fn open_components(
    options: &EngineOptions,
    tuning: &Tuning,
    environment: Environment,
    plan: Plan,
    policy: ValidPolicy,
    folder_locks: Vec<FolderLock>,
) -> Result<Components, OpenError> {
    let on_disk = lost::column_families(&plan)?;
    let Plan { root, mut store, tiers, leaving } = plan;
    for folder in [root.database(), root.wal()] {
        identity::create_folder(&folder)?;
    }
    for (identity, _) in &tiers {
        let layout = TierLayout(identity.path.clone());
        identity::create_folder(&layout.data())?;
    }
    let configured = Configured::of(tiers.iter().map(|(_, spec)| spec), tuning, options.memory_bytes);
    let jobs = JobLimits::of(tuning.background_jobs, tiers.len());
    let jobs = if tuning.background_jobs.is_some() { jobs } else { jobs.scaled(parallelism(options.memory_bytes)) };
    let handle = |identity: &TierIdentity, (profile, codecs): (Profile, Codecs), size_bytes| TierHandle {
        size_bytes,
        column_family: identity.column_family(),
        data: TierLayout(identity.path.clone()).data(),
        profile,
        codecs,
    };
    let handles: Vec<_> = tiers
        .iter()
        .zip(configured.in_force.iter().cloned())
        .map(|((i, spec), in_force)| handle(i, in_force, spec.settings.size_bytes))
        .collect();
    let leaving_handles: Vec<_> = leaving
        .iter()
        .filter(|i| on_disk.contains(&i.column_family()))
        .map(|i| {
            let profile = Profile::for_medium(i.medium);
            let codecs = Codecs::from(&profile);
            handle(i, (profile, codecs), u64::MAX)
        })
        .collect();
    // Recorded before the database opens, because recovery flushes.
    if tuning.codecs.values().any(Codecs::uses_snappy) {
        store.format = EXTENDED_FORMAT;
    }

    // The store's id before the first tier that names it: ended in between, a new store would not know its own tier.
    // The tiers of this opening come later: a recorded tier without its file counts as an unmounted device.
    if store.tiers.is_empty() {
        identity::write(&root.identity(), &store)?;
    }
    // Identities first: a folder that RocksDB has written to never lacks one.
    for (identity, _) in &tiers {
        let path = TierLayout(identity.path.clone()).identity();
        let known: Option<TierIdentity> = identity::read(&path)?;
        if known.as_ref() != Some(identity) {
            identity::write(&path, identity)?;
        }
    }
    let with_leaving =
        StoreIdentity { tiers: tiers.iter().map(|(i, _)| i.clone()).chain(leaving.clone()).collect(), ..store };
    identity::write(&root.identity(), &with_leaving)?;

    let opened = loop {
        let opened = Database::open(Opening {
            options,
            jobs,
            database: root.database(),
            wal: root.wal(),
            mark: root.mark(),
            tiers: handles.clone(),
            leaving: leaving_handles.clone(),
        });
        let directories = handles.iter().map(|tier| tier.data.clone()).chain([root.database()]);
        let Err(EngineError::Rocks { source, .. }) = &opened else { break opened };
        if !correct_named_file(source, directories) {
            break opened;
        }
    };
    let Opened { database, occupied, lost } = opened.map_err(|error| in_use(error, &root))?;
    if let Some(lost) = lost {
        let (synced, found) = (lost.synced, lost.found);
        return Err(OpenError::SyncedWritesLost { wal: root.wal(), mark: root.mark(), synced, found });
    }
    if let Some(tier) = leaving.iter().find(|i| occupied.contains(&i.column_family())) {
        return Err(OpenError::TierHoldsData { tier: tier.name.clone(), path: tier.path.clone() });
    }
    for (identity, _) in &tiers {
        empty_incoming(&TierLayout(identity.path.clone()))?;
    }
    for (identity, _) in tiers.iter().rev().skip(1) {
        // It exists only if this tier was the slowest. A failure is retried at the next open.
        let _ = fs::remove_dir_all(TierLayout(identity.path.clone()).arriving());
    }
    let now_known = StoreIdentity { tiers: tiers.iter().map(|(i, _)| i.clone()).collect(), ..with_leaving };
    identity::write(&root.identity(), &now_known)?;
    copy_identity(&database, &now_known)?;
    if let Some((last, _)) = tiers.last() {
        forget_swept(&database, last.id)?;
    }

    let mut watched: Vec<_> = tiers
        .iter()
        .map(|(i, spec)| Watched::new(format!("tier {}", i.name), i.path.clone(), spec.settings.reserve_bytes))
        .collect();
    watched.push(Watched::new("log".to_owned(), root.wal(), tiers[0].1.settings.reserve_bytes));
    let cache_split = CacheSplit::new(options, tuning, database.caches.capacities());
    let sizes: Vec<u64> = tiers.iter().map(|(_, spec)| spec.settings.size_bytes).collect();
    let heat = Heat::open(
        root.heat(),
        &database,
        &sizes,
        options.memory_bytes,
        options.heat_sampling,
        policy.half_life(),
        &environment,
    )?;
    let states = tiers
        .into_iter()
        .map(|(identity, spec)| {
            let layout = TierLayout(identity.path.clone());
            TierState::new(identity, layout, spec.settings)
        })
        .collect();
    let versions = Versions::open(&database)?;
    let locks = Arc::new(Locks::new(Leases::open(&database)?));
    let quarantine = Quarantine::open(&database)?;
    let space = Space::new(Arc::clone(&environment.probe), watched);
    let format = StoreFormat::new(root.identity(), now_known);
    let policy = Arc::new(ArcSwap::from_pointee(policy));
    let row_cache = Arc::new(RowCache::new(cache_split.rows));

    let storage = Arc::new(Storage::new(database, states, space, quarantine, format, environment, folder_locks));
    let capacity = Arc::new(Capacity::new(&storage, Arc::clone(&policy), options.background_moves));
    let placer = Arc::new(Placer::new(&storage, &capacity, &row_cache, policy, heat));
    let reader = Arc::new(Reader::new(&storage, &locks, &placer, &row_cache, cache_split));
    let writer = Arc::new(Writer::new(&storage, &locks, &capacity, &placer, &reader, versions));
    let mover = Arc::new(Mover::new(&storage, &locks, &capacity, &placer, &reader, options.memory_bytes));
    let replicas = Replicas::new(&storage, &locks, &capacity, &placer, &reader, &writer, &mover);
    let scrubber = Scrubber::new(&storage);
    let profiles = Mutex::new(Profiles::new(configured, jobs));
    Ok(Components { storage, locks, capacity, placer, reader, writer, mover, replicas, scrubber, profiles })
}

/// Files that were being made for ingestion when the process ended are of no use.
fn empty_incoming(layout: &TierLayout) -> Result<()> {
    let folder = layout.incoming();
    identity::create_folder(&folder)?;
    for entry in fs::read_dir(&folder).on("list", &folder)? {
        let path = entry.on("list", &folder)?.path();
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.on("remove the unfinished file", &path)?;
    }
    Ok(())
}

/// Whether another process has the store with this root open. For whoever finds something else taken, such as an address, and
/// wants to name the cause: it may have changed a moment later, and [`Engine::open`] decides.
#[must_use]
pub fn is_in_use(root: &std::path::Path) -> bool {
    let lock = RootLayout(root.to_owned()).lock();
    lock.exists() && matches!(FolderLock::take(&lock), Ok(None))
}

fn in_use(error: EngineError, root: &RootLayout) -> OpenError {
    match error {
        EngineError::Rocks { source, .. } if source.as_ref().contains("lock") && source.as_ref().contains("LOCK") => {
            OpenError::InUse { path: root.0.clone() }
        }
        other => OpenError::Engine(other),
    }
}
