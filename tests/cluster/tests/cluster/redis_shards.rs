//! Redis commands whose keys span shards: under contention, in pipelines, and beside archived values that cannot be read.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec, until};
use tokio::runtime::Runtime;

use crate::archive;
use crate::contents::Peers;
use crate::redis_port::{Connection, plaintext};

type Client = Connection<TcpStream>;

/// The keys that start with `a`, `k` and `z` are in three shards.
fn start(spec: Spec) -> Result<Cluster> {
    let cluster = Cluster::start(spec.redis())?;
    cluster.split("h")?;
    cluster.split("t")?;
    until("all nodes use the request core", || {
        for node in NODES {
            ensure!(cluster.metric(node, r#"thermocline_feature_enabled{feature="request-core"}"#)? == 1.0);
        }
        Ok(())
    })?;
    Ok(cluster)
}

/// Runs clients on all nodes at once.
fn on_clients<T: Send>(
    cluster: &Cluster,
    count: usize,
    work: impl Fn(usize, &mut Client) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let clients = NODES.iter().cycle().take(count).map(|node| plaintext(cluster, node)).collect::<Result<Vec<_>>>()?;
    std::thread::scope(|scope| {
        let work = &work;
        let spawn = |(number, mut client)| scope.spawn(move || work(number, &mut client));
        let threads: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Repeats `step` on four clients while another runs `work`. Returns the number of steps.
fn beside(
    cluster: &Cluster,
    step: impl Fn(&mut Client) -> Result<()> + Sync,
    work: impl Fn(&mut Client) -> Result<()> + Sync,
) -> Result<usize> {
    let is_done = AtomicBool::new(false);
    let steps = on_clients(cluster, 5, |number, client| {
        if number == 0 {
            let result = work(client);
            is_done.store(true, Ordering::SeqCst);
            return result.map(|()| 0);
        }
        (0..).take_while(|_| !is_done.load(Ordering::SeqCst)).map(|_| step(client).map(|()| 1)).sum()
    })?;
    Ok(steps.into_iter().sum())
}

fn numbers(reply: &str) -> Result<Vec<usize>> {
    reply.split(' ').map(|word| word.parse().map_err(|_| anyhow::anyhow!("the reply is {reply}"))).collect()
}

#[test]
fn commands_across_shards_behave_as_within_one() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    contended_blocks_all_commit(&cluster)?;
    only_one_of_the_blocks_that_watched_a_version_commits(&cluster)?;
    contended_msets_are_atomic(&cluster)?;
    a_busy_list_is_renamed(&cluster)?;
    pipelines_take_effect_in_order(&cluster)?;

    let runtime = Runtime::new()?;
    let peers = Peers::of(&cluster, runtime.handle())?;
    plaintext(&cluster, NODES[0])?.check(&[(COLD_VALUES, "OK")])?;
    peers.make_stubs("cold", "cole")?;
    only_commands_that_need_an_archived_value_fail(&cluster, "ERR the value is archived")?;
    peers.until_locked(0)?;
    cluster.finish()
}

#[suite::long]
#[test]
fn an_outage_fails_only_the_commands_that_read_archived_keys() -> Result<()> {
    let (cluster, runtime) = (start(archive::spec())?, Runtime::new()?);
    let peers = Peers::of(&cluster, runtime.handle())?;
    plaintext(&cluster, NODES[0])?.check(&[(COLD_VALUES, "OK")])?;
    peers.until_shipped()?;
    peers.make_stubs("cold", "cole")?;
    archive::TWO_VALIDATORS.iter().try_for_each(|node| cluster.pause(node))?;
    only_commands_that_need_an_archived_value_fail(&cluster, "TRYAGAIN")?;
    archive::TWO_VALIDATORS.iter().try_for_each(|node| cluster.resume(node))?;
    let mut client = plaintext(&cluster, NODES[1])?;
    until("the archive is back", || client.check(&[("MGET cold1 z/none", "1 nil")]))?;
    client.check(&[("RENAME cold1 z/warm", "OK"), ("GET z/warm", "1")])?;
    cluster.finish()
}

/// The blocks have two different smallest keys, and single-shard writers compete with them.
fn contended_blocks_all_commit(cluster: &Cluster) -> Result<()> {
    let counts = on_clients(cluster, 32, |number, client| {
        let commands = match number % 8 {
            0 => "INCR z",
            1 => "MULTI; INCR k; INCR z; EXEC",
            _ => "MULTI; INCR a; INCR z; EXEC",
        };
        let count = |_| Ok(numbers(&client.pipeline(commands)?.pop().unwrap())?.pop().unwrap());
        (0..10).map(count).collect::<Result<Vec<_>>>()
    })?;
    let mut counts = counts.concat();
    counts.sort_unstable();
    assert_eq!(counts, (1..=320).collect::<Vec<_>>());
    plaintext(cluster, NODES[0])?.check(&[("MGET a k z", "240 40 320")])
}

fn only_one_of_the_blocks_that_watched_a_version_commits(cluster: &Cluster) -> Result<()> {
    plaintext(cluster, NODES[0])?.check(&[("SET a 0", "OK")])?;
    on_clients(cluster, 6, |_, client| {
        let mut committed = 0;
        while committed < 4 {
            let next = numbers(&client.pipeline("WATCH a; GET a")?[1])?[0] + 1;
            let reply = client.pipeline(&format!("MULTI; MSET a {next} z {next}; EXEC"))?.remove(2);
            ensure!(reply == "OK" || reply == "nil", "{reply}");
            committed += usize::from(reply == "OK");
        }
        Ok(())
    })?;
    plaintext(cluster, NODES[0])?.check(&[("MGET a z", "24 24")])
}

/// Each client has its own anchor, so the prepares of the shared keys race.
fn contended_msets_are_atomic(cluster: &Cluster) -> Result<()> {
    let written = on_clients(cluster, 6, |number, client| {
        for value in number * 10..(number + 1) * 10 {
            client.check(&[(&format!("MSET a{number} {value} k {value} z {value}"), "OK")])?;
            let read = numbers(&client.call(&format!("MGET a{number} k z"))?)?;
            ensure!(read[0] == value && read[1] == read[2], "{read:?} after writing {value}");
        }
        Ok(())
    });
    written.map(drop)
}

fn a_busy_list_is_renamed(cluster: &Cluster) -> Result<()> {
    let rename = |client: &mut Client| {
        for round in 0..4 {
            // So many elements have records of their own.
            numbers(&client.call(&format!("LPUSH a/jobs{}", " job".repeat(200)))?)?;
            client.check(&[(&format!("RENAME a/jobs z/{round}"), "OK")])?;
        }
        Ok(())
    };
    let pushed = beside(cluster, |client| numbers(&client.call("LPUSH a/jobs job")?).map(drop), rename)?;
    let ranges = ["a/jobs", "z/0", "z/1", "z/2", "z/3"].map(|list| format!("LRANGE {list} 0 -1; ")).concat();
    assert_eq!(plaintext(cluster, NODES[1])?.pipeline(&ranges)?.concat().matches("job").count(), pushed + 800);
    Ok(())
}

fn pipelines_take_effect_in_order(cluster: &Cluster) -> Result<()> {
    plaintext(cluster, NODES[0])?.check(&[("MSET a 0 k 0 z 0", "OK")])?;
    let read = |client: &mut Client| {
        for command in ["GET @; ", "GETRANGE @ 0 -1; "] {
            let pipeline = ["k", "a", "z"].map(|key| command.replace('@', key)).concat();
            let read = numbers(&client.pipeline(&pipeline)?.join(" "))?;
            ensure!(read.is_sorted(), "{pipeline}returned {read:?}");
        }
        Ok(())
    };
    let write = |client: &mut Client| {
        for value in (1..60).step_by(6) {
            ensure!(client.pipeline(&format!("SET z {value}; SET a {value}; SET k {value}; SET z2 0"))? == ["OK"; 4]);
            // The first runs shard by shard, and the second as a transaction.
            for rounds in [1, 4] {
                client.pipeline(&"INCR z; INCR a; INCR k; ".repeat(rounds))?;
            }
        }
        client.check(&[("MGET a k z", "60 60 60")])
    };
    beside(cluster, read, write).map(drop)
}

const COLD_VALUES: &str = "MSET cold1 1 cold2 2 cold3 3";

fn only_commands_that_need_an_archived_value_fail(cluster: &Cluster, error: &str) -> Result<()> {
    let mut client = plaintext(cluster, NODES[1])?;
    client.check(&[("MSET cold2 new z new", "OK"), ("EXISTS cold1 z", "2"), ("DEL cold3 z", "2")])?;
    assert_eq!(client.pipeline("WATCH cold1; MULTI; INCR z; EXEC")?, ["OK", "OK", "QUEUED", "1"]);
    for (neighbour, reply, failing) in [
        ("SET a 1", "OK", "APPEND cold1 x"),
        ("SET z 1", "OK", "RENAME cold1 z/warm"),
        ("GET z", "1", "GET cold1"),
        ("STRLEN z", "1", "MGET cold1 z"),
    ] {
        let replies = client.pipeline(&format!("{neighbour}; {failing}; {neighbour}"))?;
        ensure!(replies[0] == reply && replies[1].starts_with(error) && replies[2] == reply, "{failing}: {replies:?}");
    }
    Ok(())
}
