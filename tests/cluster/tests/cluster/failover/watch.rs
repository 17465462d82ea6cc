//! `WATCH` misses no change, even to a key that is missing before and after it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use redis::{Commands, Connection, RedisResult, cmd, pipe};
use thermocline_harness::{Cluster, NODES, Spec, until};
use tokio_util::sync::CancellationToken;

/// The counter of each kind of block: in the shard of the watched key, in another one, or none, so that the block only reads.
const COUNTERS: [Option<&str>; 3] = [Some("total"), Some("count"), None];
/// After each burst of changes the writer lets a block of each kind commit, however slow the host is.
const CHANGES_PER_BURST: u64 = 4;
const BURSTS_PER_PHASE: u64 = 4;

fn connect(address: SocketAddr) -> RedisResult<Connection> {
    let connection = redis::Client::open(format!("redis://{address}"))?.get_connection()?;
    connection.set_read_timeout(Some(Duration::from_secs(120)))?;
    Ok(connection)
}

/// Repeats a step, on a new connection after each error.
fn repeat(address: SocketAddr, stop: &CancellationToken, mut step: impl FnMut(&mut Connection) -> RedisResult<()>) {
    let mut open = None;
    while !stop.is_cancelled() {
        open = open.or_else(|| connect(address).ok());
        open.take_if(|connection| step(connection).is_err());
        sleep(Duration::from_millis(if open.is_some() { 2 } else { 100 }));
    }
}

/// Changes `version` only together with `name`, which it then deletes.
fn change(connection: &mut Connection, round: u64) -> RedisResult<()> {
    sleep(Duration::from_millis(20));
    let mut block = pipe();
    block.atomic().set("name", 1).incr("version", 1);
    if round.is_multiple_of(2) {
        return block.del("name").exec(connection);
    }
    block.exec(connection)?;
    connection.del("name")
}

/// Whether `version` has changed between `WATCH name` and the commit. `None` if the block was aborted.
fn misses_change(connection: &mut Connection, counter: Option<&str>) -> RedisResult<Option<bool>> {
    cmd("WATCH").arg("name").exec(connection)?;
    let (before, mut block): (Option<u64>, _) = (connection.get("version")?, pipe());
    block.atomic().get("version");
    if let Some(counter) = counter {
        block.incr(counter, 1).ignore();
    }
    Ok(block.query::<Option<(Option<u64>,)>>(connection)?.map(|(after,)| after != before))
}

#[suite::slow]
#[test]
fn no_block_commits_after_a_change_through_splits_failovers_and_merges() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    let addresses = NODES.iter().map(|node| cluster.redis(node)).collect::<Result<Vec<_>>>()?;
    let [commits, misses] = [(); 2].map(|()| COUNTERS.map(|_| AtomicU64::new(0)));
    let read = |counts: &[AtomicU64; 3]| counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    let bursts = AtomicU64::new(0);
    let await_commits = || {
        let goal = bursts.load(Ordering::Relaxed) + BURSTS_PER_PHASE;
        until("blocks of each kind commit", || {
            ensure!(bursts.load(Ordering::Relaxed) >= goal, "{commits:?}");
            Ok(())
        })
    };
    let stop = &CancellationToken::new();
    std::thread::scope(|scope| {
        let _stop = stop.clone().drop_guard();
        for address in &addresses {
            for ((counter, commits), misses) in COUNTERS.into_iter().zip(&commits).zip(&misses) {
                let watch = move |connection: &mut Connection| {
                    if let Some(has_missed) = misses_change(connection, counter)? {
                        commits.fetch_add(1, Ordering::Relaxed);
                        misses.fetch_add(has_missed.into(), Ordering::Relaxed);
                    }
                    Ok(())
                };
                scope.spawn(move || repeat(*address, stop, watch));
            }
        }
        scope.spawn(|| {
            repeat(addresses[0], stop, |connection| {
                (0..CHANGES_PER_BURST).try_for_each(|round| change(connection, round))?;
                let before = read(&commits);
                while !stop.is_cancelled() && read(&commits).into_iter().zip(before).any(|(now, then)| now == then) {
                    sleep(Duration::from_millis(10));
                }
                bursts.fetch_add(1, Ordering::Relaxed);
                Ok(())
            });
        });
        await_commits()?;
        cluster.split("m").and_then(|()| await_commits())?;
        cluster.move_leader("name").and_then(|()| await_commits())?;
        cluster.kill(&cluster.shard_of("name")?.leader).and_then(|()| await_commits())?;
        // Between `name` and `version`.
        cluster.split("u").and_then(|()| await_commits())?;
        cluster.merge("m").and_then(|()| await_commits())
    })?;
    assert_eq!(read(&misses), [0; 3], "of {commits:?} commits with the counters {COUNTERS:?}");
    cluster.finish()
}

#[suite::slow]
#[test]
fn only_a_write_to_one_of_many_missing_keys_aborts_a_block() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let (mut watcher, mut writer) = (connect(cluster.redis(NODES[0])?)?, connect(cluster.redis(NODES[1])?)?);
    let keys: Vec<_> = (0..3000).map(|number| format!("name{number}")).collect();
    for counter in COUNTERS {
        let mut commits_after_write_to = |key: &str| {
            // The first key keeps an expired record.
            writer.pset_ex::<_, _, ()>(&keys[0], 1, 50)?;
            sleep(Duration::from_millis(100));
            cmd("WATCH").arg(&keys).exec(&mut watcher)?;
            pipe().atomic().set(key, 1).del(key).exec(&mut writer)?;
            let command = counter.map_or_else(|| redis::Cmd::exists("total"), |counter| redis::Cmd::incr(counter, 1));
            anyhow::Ok(pipe().atomic().add_command(command).query::<Option<(u64,)>>(&mut watcher)?.is_some())
        };
        let commits = [commits_after_write_to("name0")?, commits_after_write_to("name2999")?];
        assert_eq!(commits, [false; 2], "{counter:?}");
        // The planner may transfer the leadership, which aborts a block too.
        until("a block commits", || {
            ensure!(commits_after_write_to("other")?, "it was aborted");
            Ok(())
        })?;
    }
    cluster.finish()
}
