//! Programs that rewrite large collections under renewed locks.

use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::v1::RecordType;
use thermocline_shard::operation::{Change, plain};
use thermocline_shard::transaction::Transaction;
use thermocline_structures::elements_start;
use tokio::time::sleep;

use super::{Cluster, call};
use crate::environment::Topology;
use crate::{ErrorKind, Store};

/// Pushes 20 MB, which is more than a script may write.
async fn fill(store: &Store, key: &str) {
    const PUSH: &str = "for i = 1, 500 do redis.call('RPUSH', KEYS[1], ARGV[1] * 500 + i .. ('x'):rep(1e4)) end";
    for part in ["0", "1", "2", "3"] {
        call(store, &["EVAL", PUSH, "1", key, part]).await;
    }
}

fn staged_element(head: &[u8]) -> Change {
    let element = plain([&elements_start(head)[..], &[7; 9]].concat().into(), Some("staged".into()));
    Change { r#type: RecordType::Element.into(), ..element }
}

/// Sweeps the shard of `key`, and returns the number of records that were deleted.
async fn sweep(cluster: &Cluster, store: &Store, key: &str) -> crate::Result<usize> {
    let resident = cluster.resident(key.as_bytes()).unwrap();
    let shard = resident.descriptor().unwrap().range;
    let (mut rest, mut deleted) = (Some(shard.clone()), 0);
    while let Some(part) = rest {
        let survey = store.ranges().survey(&resident, &shard, &part, 0).await?;
        deleted += survey.orphans.len() + survey.trimmed.len();
        store.reclaim_orphans(survey.orphans).await?;
        store.reclaim(survey.trimmed).await?;
        rest = survey.unread.map(|key| shard.from_key(&key));
    }
    Ok(deleted)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_renames_and_edits_a_large_list_with_undeclared_keys_in_two_shards() {
    const SCRIPT: &str = "local runs = redis.call('INCR', 'z:runs')
        redis.call('RPUSH', 'a', 'last')
        redis.call('RENAME', 'a', ARGV[1])
        redis.call('LINSERT', ARGV[1], 'BEFORE', redis.call('LINDEX', ARGV[1], 1000), 'middle')
        redis.call('INCR', 'z:later')
        return {runs, redis.call('LINDEX', ARGV[1], 1000), redis.call('RPOP', ARGV[1])}";
    for destination in ["b", "y"] {
        let cluster = Cluster::start(&["m"]).await;
        let store = cluster.store();
        fill(&store, "a").await;
        assert_eq!(call(&store, &["EVAL", SCRIPT, "0", destination]).await, "*3 :1 $6 middle $4 last");
        assert_eq!(call(&store, &["MGET", "z:runs", "z:later", "a"]).await, "*3 $1 1 $1 1 $-1");
        assert!(sweep(&cluster, &store, "a").await.unwrap() >= 2000);
        sweep(&cluster, &store, "y").await.unwrap();
        let records = store.scan(b"", b"z", false, usize::MAX, true).await.unwrap();
        assert_eq!((records.len(), &records[0].key[..]), (2002, destination.as_bytes()));
        assert!(call(&store, &["LINDEX", destination, "-1"]).await.starts_with("$10004 2000x"));
        cluster.stop().await;
    }
}

#[suite::slow]
#[tokio::test]
async fn the_sweep_deletes_the_trimmed_ends_of_a_list() {
    let cluster = Cluster::start(&[]).await;
    let store = cluster.store();
    call(&store, &["EVAL", "for i = 1, 20000 do redis.call('RPUSH', 'l', i) end", "0"]).await;
    assert_eq!(call(&store, &["LTRIM", "l", "9000", "9999"]).await, "+OK");
    call(&store, &["RPUSH", "l", "new"]).await;
    // One of them is the sweep marker.
    assert_eq!(sweep(&cluster, &store, "l").await.unwrap(), 19_000);
    assert_eq!(store.scan(b"", b"z", false, usize::MAX, true).await.unwrap().len(), 1002);
    assert_eq!(call(&store, &["LRANGE", "l", "-2", "-1"]).await, "*2 $5 10000 $3 new");
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_renewed_lock_admits_reads_and_protects_staged_elements_until_its_renewals_end() {
    let cluster = Cluster::start(&[]).await;
    let (store, key) = (cluster.store(), Bytes::from("k"));
    let (shards, mut transaction) = (store.dispatcher(), Transaction::new(None));
    call(&store, &["SET", "k", "old"]).await;
    assert!(transaction.lock(shards, vec![key.clone()], 1500).await.unwrap().is_none());
    let lease = transaction.lease(0);
    let element = staged_element(&key);
    assert!(lease.renew(shards, vec![key.clone()], vec![element.clone()]).await.unwrap());
    for _ in 0..12 {
        assert_eq!(store.get(key.clone()).await.unwrap().unwrap().value, "old");
        assert_eq!(sweep(&cluster, &store, "k").await.unwrap(), 0);
        let elements = KeyRange::prefix(b"k\0");
        let refusal = store.delete_range(elements.start(), elements.end().unwrap()).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::Overloaded);
        sleep(Duration::from_millis(250)).await;
        assert!(lease.renew(shards, vec![key.clone()], Vec::new()).await.unwrap());
    }
    while cluster.residents()[0].ledger().locks() > 0 {
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(sweep(&cluster, &store, "k").await.unwrap(), 1);
    assert!(!lease.renew(shards, vec![key], vec![element]).await.unwrap());
    assert_eq!(sweep(&cluster, &store, "k").await.unwrap(), 0);
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn no_read_reports_a_key_as_expired_while_a_renewed_lock_may_bring_it_back() {
    let cluster = Cluster::start(&[]).await;
    let (store, key) = (cluster.store(), Bytes::from("k"));
    let (shards, mut transaction) = (store.dispatcher(), Transaction::new(None));
    call(&store, &["SET", "k", "v", "PX", "100"]).await;
    let expires_at_ms = cluster.residents()[0].ledger().last_expiry_ms();
    assert!(transaction.lock(shards, vec![key.clone()], 60_000).await.unwrap().is_none());
    assert!(transaction.lease(expires_at_ms).renew(shards, vec![key.clone()], Vec::new()).await.unwrap());
    sleep(Duration::from_millis(150)).await;
    tokio::time::timeout(Duration::from_millis(300), store.get(key.clone())).await.unwrap_err();
    transaction.clean_up(shards).await;
    assert_eq!(store.get(key).await.unwrap(), None);
    cluster.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn the_sweep_spares_only_the_staged_elements_of_a_key_that_is_being_rewritten() {
    let cluster = Cluster::start(&[]).await;
    let (store, key) = (cluster.store(), Bytes::from("k"));
    for name in ["a", "k", "z"] {
        call(&store, &["EVAL", "for i = 1, 200 do redis.call('RPUSH', KEYS[1], i) end", "1", name]).await;
        call(&store, &["DEL", name]).await;
    }
    let (shards, mut transaction) = (store.dispatcher(), Transaction::new(None));
    assert!(transaction.lock(shards, vec![key.clone()], 60_000).await.unwrap().is_none());
    assert!(transaction.lease(0).renew(shards, vec![key.clone()], vec![staged_element(&key)]).await.unwrap());
    assert_eq!(sweep(&cluster, &store, "k").await.unwrap(), 600);
    let resident = cluster.resident(b"k").unwrap();
    let shard = resident.descriptor().unwrap().range;
    assert!(store.ranges().survey(&resident, &shard, &shard, 0).await.unwrap().is_incomplete);
    transaction.clean_up(shards).await;
    assert_eq!(sweep(&cluster, &store, "k").await.unwrap(), 1);
    cluster.stop().await;
}
