//! Redis data structures against a real Valkey. `make test-valkey` installs it and runs the ignored tests.

mod compare;
pub(crate) mod connection;
mod generator;
mod import;
mod valkey;

use anyhow::Result;
use layers::{Cluster, Spec};

use self::compare::Pair;
use self::connection::Connection;
use self::generator::{PREFIXES, TEMPLATES};
use self::valkey::Valkey;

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

#[test]
#[ignore = "needs Valkey: make test-valkey"]
fn random_commands_get_the_same_replies_as_from_valkey() -> Result<()> {
    let setting = |name, default: u64| std::env::var(name).map_or(Ok(default), |value| value.parse());
    let (first, seeds) = (setting("VALKEY_SEED", 0)?, setting("VALKEY_SEEDS", 4)?);
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    let mut commands = 0;
    for seed in first..first + seeds {
        let ours = Connection::open(cluster.redis(&format!("main-{}", seed % 3))?)?;
        commands += Pair { valkey: valkey.connect()?, ours }.run_seed(seed, PIPELINES_PER_SEED)?;
    }
    println!("{commands} commands from {seeds} seeds got equal replies");
    cluster.finish()
}
