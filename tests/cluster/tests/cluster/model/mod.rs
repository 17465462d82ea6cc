//! Crosses every kind of record with every path through a real cluster, and compares the cluster with a model after each step.
//!
//! A step changes the data at random, adds the kinds that are missing, and then takes one [`Path`]. A round takes every path once.
//! A pair of a kind and a path counts only if a shard showed a record of that kind among the keys that the path covered.

mod followers;
mod mapped;
mod paths;
mod workload;

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rand::seq::SliceRandom;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use thermocline_harness::{Cluster, Spec, seed, setting};
use tokio::runtime::{Handle, Runtime};

use self::followers::Followers;
use self::mapped::MappedKeys;
use self::paths::Path;
use crate::archive;
use crate::contents::{Clients, Contents, Kind, Peers, REGIONS};

/// A cluster and its model.
struct World<'a> {
    cluster: &'a Cluster,
    runtime: Handle,
    clients: Clients,
    peers: Peers<'a>,
    followers: Followers,
    mapped: MappedKeys,
    random: ChaCha8Rng,
    /// The kinds that this cluster can have.
    kinds: BTreeSet<Kind>,
    round: u64,
    contents: Contents,
    /// The keys at which shards start, apart from the first one.
    splits: BTreeSet<String>,
}

impl World<'_> {
    fn has_archive(&self) -> bool {
        self.kinds.contains(&Kind::Stub)
    }

    fn splits(&self) -> Vec<&str> {
        self.splits.iter().map(String::as_str).collect()
    }

    /// Returns the kinds that went through the path.
    fn step(&mut self, path: Path) -> Result<BTreeSet<Kind>> {
        let start = Instant::now();
        self.mutate().context("while changing the data")?;
        self.mapped.mutate(&mut self.random).context("while changing the mapped keys")?;
        let mut stage = self.stage(path).context("while adding the missing kinds")?;
        let staged = start.elapsed();
        self.take(path, &mut stage)?;
        let taken = start.elapsed();
        if self.has_archive() {
            self.peers.until_shipped()?;
        }
        self.clients.check(&self.contents)?;
        self.mapped.check()?;
        self.followers.check(&self.contents)?;
        println!(
            "round {}, {path:?}: staged after {staged:.1?}, taken after {taken:.1?}, checked after {:.1?}",
            self.round,
            start.elapsed()
        );
        Ok(stage.records.into_iter().map(|(kind, _)| kind).collect())
    }
}

fn run(spec: Spec, kinds: BTreeSet<Kind>, mut paths: Vec<Path>) -> Result<()> {
    let (seed, rounds) = (seed(0), setting("MODEL_ROUNDS", 1_u64));
    let replay = format!("THERMOCLINE_SEED={seed} MODEL_ROUNDS={rounds}");
    println!("{replay}");
    if let Ok(names) = std::env::var("MODEL_PATHS") {
        paths.retain(|path| names.split(',').any(|name| name == format!("{path:?}")));
        ensure!(!paths.is_empty(), "MODEL_PATHS names no path of this test");
    }
    let mut missing: BTreeSet<_> = kinds.iter().flat_map(|kind| paths.iter().map(|path| (*kind, *path))).collect();
    let pairs = missing.len();

    let (cluster, runtime) = (Cluster::start(spec.redis())?, Runtime::new()?);
    cluster.split(REGIONS[1])?;
    let mut world = World {
        cluster: &cluster,
        runtime: runtime.handle().clone(),
        clients: Clients::connect(&cluster, runtime.handle())?,
        peers: Peers::of(&cluster, runtime.handle())?,
        followers: Followers::start(&cluster, runtime.handle())?,
        mapped: MappedKeys::connect(&cluster, runtime.handle())?,
        random: ChaCha8Rng::seed_from_u64(seed),
        kinds,
        round: 0,
        contents: Contents::new(),
        splits: [REGIONS[1].to_owned()].into(),
    };
    for round in 0..rounds {
        world.round = round;
        paths.shuffle(&mut world.random);
        for &path in &paths {
            let kinds = world.step(path).with_context(|| format!("{path:?} failed in round {round} of {replay}"))?;
            missing.retain(|pair| pair.1 != path || !kinds.contains(&pair.0));
        }
    }
    ensure!(missing.is_empty(), "{replay} did not exercise these of the {pairs} pairs: {missing:?}");
    drop(world);
    cluster.finish()
}

#[suite::slow]
#[test]
fn every_kind_of_record_survives_every_path() -> Result<()> {
    let kinds = Kind::all().into_iter().filter(|kind| *kind != Kind::Stub).collect();
    run(Spec::default().paused(), kinds, Path::ALL.into_iter().filter(|path| *path != Path::Archive).collect())
}

#[suite::long]
#[test]
fn every_kind_of_record_survives_every_path_with_an_archive() -> Result<()> {
    run(archive::spec(), Kind::all(), Path::ALL.into())
}
