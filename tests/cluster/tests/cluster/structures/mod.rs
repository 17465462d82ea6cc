//! Redis data structures against a real Valkey.

pub(crate) mod compare;
pub(crate) mod connection;
mod generator;
mod import;
mod rdb_export;

use anyhow::Result;
use thermocline_harness::{Cluster, Spec, Valkey, seed, setting};

use self::compare::Pair;
use self::connection::{Connection, command};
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

#[suite::slow]
#[test]
fn collections_that_were_trimmed_by_their_bounds_get_the_same_replies_as_from_valkey() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, sharded_cluster()?);
    cluster.until_features_are_enabled()?;
    let mut pair =
        Pair { valkey: Connection::open(valkey.address)?, ours: Connection::open(cluster.redis("main-0")?)? };
    let numbers: String = (0..18_000).map(|number| format!(" {}", number % 700)).collect();
    pair.compare(&[command(&format!("RPUSH a:list{numbers}")), command("XGROUP CREATE m:stream g 0 MKSTREAM")])?;
    for start in (1..18_000).step_by(1000) {
        pair.compare(&Vec::from_iter((start..start + 1000).map(|id| command(&format!("XADD m:stream {id} f v")))))?;
    }
    for line in [
        "LTRIM a:list 9000 -8000",
        "LPUSH a:list a b",
        "RPUSH a:list c",
        "LREM a:list 0 650",
        "LINSERT a:list AFTER 20 d",
        "COPY a:list z:list",
        "XREADGROUP GROUP g c COUNT 3 STREAMS m:stream >",
        "XTRIM m:stream MINID 17500",
        "XDEL m:stream 2 17600",
        "XREADGROUP GROUP g c STREAMS m:stream 0",
        "XAUTOCLAIM m:stream g d 0 0",
        "XINFO GROUPS m:stream",
        "COPY m:stream z:stream",
        "XTRIM m:stream MAXLEN 0",
        "XSETID m:stream 17600",
        "XADD m:stream 17601 f new",
    ] {
        pair.compare(&[command(line)])?;
    }
    ["a:list", "z:list", "m:stream", "z:stream"].into_iter().try_for_each(|key| pair.compare_key(&key.into()))?;
    cluster.finish()
}
