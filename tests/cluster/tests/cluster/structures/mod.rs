//! Redis data structures against a real Valkey.

pub(crate) mod compare;
pub(crate) mod connection;
mod generator;
mod import;
mod rdb_export;

use anyhow::Result;
use thermocline_harness::{Cluster, Spec, Valkey, seed, setting};

use self::compare::Pair;
use self::connection::Connection;
use self::generator::{PREFIXES, TEMPLATES};

const PIPELINES_PER_SEED: usize = 60;

fn sharded_cluster() -> Result<Cluster> {
    let cluster = Cluster::start(Spec::default().redis())?;
    for prefix in &PREFIXES[1..] {
        cluster.split(prefix)?;
    }
    Ok(cluster)
}

#[test]
fn every_command_has_a_template() {
    for command in thermocline_structures::commands() {
        let name = command.name.to_uppercase();
        assert!(TEMPLATES.split([' ', '|', ',', '\n']).any(|word| word == name), "{name}");
    }
}

#[suite::slow]
#[test]
fn random_commands_get_the_same_replies_as_from_valkey() -> Result<()> {
    let (first, seeds) = (seed(0), setting("VALKEY_SEEDS", 4_u64));
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    let mut commands = 0;
    for seed in first..first + seeds {
        let ours = Connection::open(cluster.redis(&format!("main-{}", seed % 3))?)?;
        commands += Pair { valkey: Connection::open(valkey.address)?, ours }.run_seed(seed, PIPELINES_PER_SEED)?;
    }
    println!("{commands} commands from {seeds} seeds got equal replies");
    cluster.finish()
}
