//! Scripts whose undeclared keys are in any shard.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use thermocline_shard::program::RecordSource;
use tokio::sync::RwLock;

use super::{Cluster, call};
use crate::environment::Topology;
use crate::reader::{ReadPlan, Workload};

const CLIENTS: usize = 24;
const ROUNDS: usize = 10;

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_job_of_a_queue_is_taken_once_while_its_shard_splits() {
    const ADD: &str = "local id = redis.call('INCR', KEYS[1])
        redis.call('HSET', 'q:' .. id, 'runs', 0)
        redis.call('LPUSH', KEYS[2], id)";
    const TAKE: &str = "local id = redis.call('RPOPLPUSH', KEYS[2], KEYS[1])
        redis.call('SET', 'q:' .. id .. ':lock', 1)
        return {redis.call('EXISTS', 'q:' .. id), redis.call('HINCRBY', 'q:' .. id, 'runs', 1)}";
    let cluster = Cluster::start(&[]).await;
    let stores = [(); 3].map(|()| cluster.store());
    let client = async |number: usize| {
        let store = &stores[number % stores.len()];
        for _ in 0..ROUNDS {
            assert_eq!(call(store, &["EVAL", ADD, "2", "q:id", "q:wait"]).await, "$-1");
            assert_eq!(call(store, &["EVAL", TAKE, "2", "q:active", "q:wait"]).await, "*2 :1 :1");
        }
    };
    // Outside the queue, among its jobs, between those and the declared keys, and among the declared keys.
    for boundary in ["r", "q:4", "q:a", "q:m"] {
        tokio::join!(join_all((0..CLIENTS).map(client)), cluster.split(boundary));
    }
    assert_eq!(call(&stores[0], &["LLEN", "q:active"]).await, format!(":{}", 4 * CLIENTS * ROUNDS));
    assert_eq!(call(&stores[0], &["EXISTS", "q:wait"]).await, ":0");
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_increment_is_lost_when_scripts_choose_their_keys_by_the_time() {
    const INCREMENT: &str = "local now = math.floor(redis.call('TIME')[2] / 1000)
        redis.call('INCR', 'a' .. now % 5)
        redis.call('INCR', 'z' .. now % 7)";
    const SUMS: &str = "local a, z = 0, 0
        for i = 0, 6 do a, z = a + (redis.call('GET', 'a' .. i) or 0), z + (redis.call('GET', 'z' .. i) or 0) end
        return ARGV[1] and a or a - z";
    const LOCAL: &str = "redis.call('INCR', 'z' .. ARGV[1]) redis.call('DECR', 'z0')";
    let cluster = Cluster::start(&["m"]).await;
    let stores = [(); 3].map(|()| cluster.store());
    let client = async |number: usize| {
        let (store, own) = (&stores[number % stores.len()], format!("{}{number}", ["b", "y"][number % 2]));
        for round in 0..ROUNDS {
            assert_eq!(call(store, &["EVAL", INCREMENT, "1", &own]).await, "$-1");
            assert_eq!(call(store, &["EVAL", LOCAL, "0", &(round % 7).to_string()]).await, "$-1");
            if round == number {
                assert_eq!(call(store, &["EVAL", SUMS, "0"]).await, ":0");
            }
        }
    };
    join_all((0..CLIENTS).map(client)).await;
    assert_eq!(call(&stores[0], &["EVAL", SUMS, "0"]).await, ":0");
    assert_eq!(call(&stores[0], &["EVAL", SUMS, "0", "total"]).await, format!(":{}", CLIENTS * ROUNDS));
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_that_uses_no_key_writes_no_log_entry() {
    let cluster = Cluster::start(&[]).await;
    assert_eq!(call(&cluster.store(), &["EVAL", "return 7", "0"]).await, ":7");
    assert_eq!(cluster.residents()[0].ledger().clock_ms(), 0);
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn an_undeclared_collection_keeps_its_elements_in_the_shard_of_its_head() {
    let cluster = Cluster::start(&["m", "z\0"]).await;
    let fill = "for i = 1, 200 do redis.call('RPUSH', 'z', i) end";
    let store = cluster.store();
    call(&store, &["EVAL", fill, "1", "a"]).await;
    assert_eq!(call(&store, &["LINDEX", "z", "-1"]).await, "$3 200");
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_with_too_large_an_effect_writes_nothing() {
    let cluster = Cluster::start(&[]).await;
    let (store, fill) = (cluster.store(), "for i = 1, 4 do redis.call('SETRANGE', i, 4000000, 'x') end");
    assert!(call(&store, &["EVAL", fill, "1", "1"]).await.contains("at most 15 MiB"));
    assert_eq!(call(&store, &["EXISTS", "1", "2", "3", "4"]).await, ":0");
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn scripts_that_do_not_end_leave_threads_to_commands() {
    let cluster = Cluster::start(&[]).await;
    let (store, gate) = (cluster.store(), Arc::new(RwLock::new(())));
    let (reader, closed) = (store.dispatcher().replicas().reader(), gate.write().await);
    let plan = ReadPlan { keys: &[], heats: false, deadline: None };
    let mut scripts = join_all((0..CLIENTS).map(|_| {
        let gate = Arc::clone(&gate);
        reader.run_as(Workload::Scripts, plan, move |view| view.before_long_work().map(|()| drop(gate.blocking_read())))
    }));
    assert!((&mut scripts).now_or_never().is_none());
    reader.run(plan, |view| view.before_long_work()).await.unwrap();
    drop(closed);
    assert!(scripts.await.iter().all(Result::is_ok));
    cluster.stop().await;
}
