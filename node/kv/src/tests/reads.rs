//! Reads of many keys.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use thermocline_proto::replica::v1::{self as wire, Page, ReadKeys, WriteMark};
use thermocline_shard::operation::Outcome;
use thermocline_structures::{Options, Program, Protocol};

use super::{Cluster, call};
use crate::dispatcher::ReadLimit;
use crate::environment::{Node, Topology};
use crate::{Context, Isolation, PAGE_BYTES, Store};

async fn page(store: &Store, changed_since: Option<WriteMark>) -> Page {
    let keys = ["a", "b", "z", "c"].map(Bytes::from).to_vec();
    let read = ReadKeys { keys, any_order: true, any_shard: true, changed_since, ..ReadKeys::default() };
    match store.dispatcher().replicas().read_led_keys(&Context::unrouted(), &read).await.unwrap() {
        Outcome::Page(page) => page,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_repeated_read_returns_only_the_records_that_have_changed() {
    let cluster = Cluster::start(&["m"]).await;
    let store = cluster.store();
    let values = |page: Page| page.records.into_iter().map(|record| record.value).collect::<Vec<_>>();
    for key in ["a", "b", "c", "z"] {
        call(&store, &["SET", key, "old"]).await;
    }
    let mark = page(&store, None).await.mark.unwrap();
    call(&store, &["SET", "z", "new"]).await;
    assert_eq!(values(page(&store, Some(mark)).await), ["", "", "new", ""]);
    let foreign = WriteMark { incarnation: !mark.incarnation, ..mark };
    assert_eq!(values(page(&store, Some(foreign)).await), ["old", "old", "new", "old"]);
    cluster.stop().await;
}

#[tokio::test]
async fn an_atomic_read_of_several_pages_sees_whole_transactions_and_keeps_unchanged_values() {
    let cluster = Cluster::start(&["m"]).await;
    let (store, large) = (cluster.store(), "x".repeat(PAGE_BYTES));
    let keys = ["a", "large", "missing", "z"].map(Bytes::from);
    call(&store, &["SET", "large", &large]).await;
    let read = async || {
        let records = store.dispatcher().read_atomically(&keys, false, &mut ReadLimit::none()).await.unwrap()?;
        let values: Vec<_> = records.into_iter().map(|record| Some(record?.value)).collect();
        assert_eq!(values[0], values[3]);
        assert_eq!((values[1].as_ref().map(Bytes::len), &values[2]), (Some(PAGE_BYTES), &None));
        values[0].clone()
    };
    for round in 0..20 {
        let value = round.to_string();
        let write = ["MSET", "a", &value, "z", &value];
        let await_value = async {
            while Box::pin(read()).await.is_none_or(|seen| seen != value) {
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(Box::pin(call(&store, &write)), await_value);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_read_of_many_calls_returns_each_record_in_its_place() {
    let cluster = Cluster::start(&["2"]).await;
    let (store, names) = (cluster.store(), Vec::from_iter((0..5000).map(|number| format!("{number:04}"))));
    for name in names.iter().step_by(251) {
        call(&store, &["SET", name, name]).await;
    }
    let keys = Vec::from_iter(names.into_iter().map(Bytes::from));
    let records = store.dispatcher().read_atomically(&keys, false, &mut ReadLimit::none()).await.unwrap().unwrap();
    let expected = keys.into_iter().enumerate().map(|(index, key)| index.is_multiple_of(251).then_some(key));
    assert!(records.into_iter().map(|record| Some(record?.value)).eq(expected));
    cluster.stop().await;
}

#[tokio::test]
async fn a_count_takes_each_live_key_once_across_steps_and_shards() {
    let cluster = Cluster::start(&["m", "t"]).await;
    let (store, large) = (cluster.store(), "x".repeat(512 << 10));
    assert_eq!(store.count_keys(b"", b"").await.unwrap(), 0);
    // More than one step reads.
    for number in 0..18 {
        call(&store, &["SET", &format!("large{number}"), &large]).await;
    }
    let members = Vec::from_iter((0..1500).map(|number| format!("member{number}")));
    let add = Vec::from_iter(["SADD", "set"].into_iter().chain(members.iter().map(String::as_str)));
    assert_eq!(call(&store, &add).await, ":1500");
    for key in ["deleted", "m", "set\0", "set2", "z"] {
        call(&store, &["SET", key, "1"]).await;
    }
    call(&store, &["DEL", "deleted"]).await;
    call(&store, &["SET", "expired", "1", "PX", "1"]).await;
    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    assert_eq!(store.count_keys(b"", b"").await.unwrap(), 23);
    assert_eq!(store.count_keys(b"m", b"z").await.unwrap(), 4);
    let (beside_split, ()) = tokio::join!(Box::pin(store.count_keys(b"", b"")), Box::pin(cluster.split("large5")));
    assert_eq!(beside_split.unwrap(), 23);
    cluster.stop().await;
}

#[tokio::test]
async fn reads_of_large_collections_across_shards_take_one_query_for_each_shard() {
    let cluster = Cluster::start(&["m"]).await;
    let (store, members) = (cluster.store(), Vec::from_iter((0..200).map(|number| number.to_string())));
    let words = |start: [&'static str; 2], count| start.into_iter().chain(members[..count].iter().map(String::as_str));
    for (key, count) in [("a", 150), ("small", 1), ("z", 200)] {
        call(&store, &Vec::from_iter(words(["SADD", key], count))).await;
    }
    let (options, mut expected) = (Options { scale: 2, ..Options::default() }, String::new());
    let mut program = Program::with_options(Protocol::Resp2, 1, 0, &options);
    for (key, count) in [("z", 200), ("a", 150), ("small", 1), ("missing", 0)].repeat(8) {
        program.push(&Vec::from_iter(words(["SMISMEMBER", key], 200).map(|word| Bytes::from(word.to_owned()))));
        expected += &format!("*200\r\n{}{}", ":1\r\n".repeat(count), ":0\r\n".repeat(200 - count));
    }
    let (keys, code) = program.into_parts();
    let before = cluster.reads.load(Ordering::Relaxed);
    let reply = store.query(wire::Program { keys, code, ..wire::Program::default() }, Isolation::Atomic).await;
    assert!(reply.unwrap().unwrap() == expected);
    assert_eq!(cluster.reads.load(Ordering::Relaxed) - before, 4 + 2, "the heads and the queries");
    cluster.stop().await;
}

#[tokio::test]
async fn a_read_across_shards_that_hides_a_field_logs_the_time() {
    let cluster = Cluster::start(&["m"]).await;
    let store = cluster.store();
    call(&store, &["HSET", "a", "expiring", "1", "kept", "2"]).await;
    let at_ms = Node::time(&*cluster).earliest_ms + 200;
    call(&store, &["HPEXPIREAT", "a", &at_ms.to_string(), "FIELDS", "1", "expiring"]).await;
    tokio::time::sleep(std::time::Duration::from_millis(250)).await;

    let mut program = Program::with_options(Protocol::Resp2, 1, 0, &Options { scale: 2, ..Options::default() });
    program.push(&["HLEN", "a"].map(Bytes::from));
    program.push(&["HLEN", "z"].map(Bytes::from));
    let (keys, code) = program.into_parts();
    let reply = store.query(wire::Program { keys, code, ..wire::Program::default() }, Isolation::Atomic).await;
    assert_eq!(reply.unwrap().unwrap(), ":1\r\n:0\r\n");
    assert!(Topology::resident(&*cluster, b"a").unwrap().ledger().clock_ms() >= at_ms);
    cluster.stop().await;
}
