//! What key eviction may see and delete.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{KeyRange, RecordType};
use thermocline_proto::device_marker::SEPARATOR;
use thermocline_proto::v1::key_eviction::Policy;
use thermocline_proto::v1::{KeyEviction, PrefixRule, PrefixRules};
use thermocline_shard::operation::plain;
use thermocline_structures::keys;

use super::{Cluster, call};
use crate::environment::Node;
use crate::prefixes::PrefixMap;
use crate::range::Candidate;
use crate::{ErrorKind, Store};

fn rules(policy: Policy) -> PrefixMap {
    let rule = |prefix: &'static str, tier: &str| PrefixRule {
        name: prefix.to_owned(),
        prefix: prefix.into(),
        slowest_tier: tier.to_owned(),
        ..PrefixRule::default()
    };
    let eviction = Some(KeyEviction { policy: policy.into(), deferred: false });
    PrefixMap::from_message(PrefixRules { rules: vec![rule("pin", "hot"), rule("pin/not", "")], eviction }).unwrap()
}

async fn candidates(store: &Store) -> Vec<Candidate> {
    let (mut all, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(start) = next {
        let page = store.ranges().candidates(KeyRange::all().from_key(&start), 0).await.unwrap();
        all.extend(page.candidates);
        next = page.unread;
    }
    all
}

#[test]
fn the_policy_and_the_pins_decide_in_every_database() {
    let keys = [("a", false), ("a", true), ("pin", true), ("pin/not", true)];
    for database in [0, 9] {
        for (policy, expected) in [
            (Policy::None, [false; 4]),
            (Policy::AllKeys, [true, true, false, true]),
            (Policy::WithTtl, [false, true, false, true]),
        ] {
            let allows = |(name, has_ttl): (&'static str, bool)| {
                rules(policy).may_evict(&keys::stored(database, &name.into()), has_ttl)
            };
            assert_eq!(keys.map(allows), expected, "{policy:?} in database {database}");
        }
    }
}

#[tokio::test]
async fn candidates_are_whole_keys_of_clients() {
    let cluster = Cluster::start(&[]).await;
    let (store, element) = (cluster.store(), "e".repeat(100));
    call(&store, &[&["RPUSH", "list"][..], &vec![element.as_str(); 3000]].concat()).await;
    call(&store, &["SET", "string", "1", "EX", "9000"]).await;
    call(&store, &["SET", &"n".repeat(5000), "1"]).await;
    let internal = [keys::system(b"script"), [&b"m"[..], SEPARATOR].concat().into()];
    store.write(Vec::new(), internal.map(|key| plain(key, Some("1".into()))).into()).await.unwrap();

    let found = candidates(&store).await;
    let flags: Vec<_> = found.iter().map(|one| (one.has_elements, one.has_ttl, keys::is_hashed(&one.key))).collect();
    assert_eq!(flags, [(true, false, false), (false, true, false), (false, false, true)]);
    assert!(found[0].bytes > 100_000, "{found:?}");
    cluster.stop().await;
}

#[tokio::test]
async fn the_leader_spares_keys_that_are_rewritten_read_pinned_or_internal() {
    let cluster = Cluster::start(&[]).await;
    let (store, long, script) = (cluster.store(), "n".repeat(5000), keys::system(b"script"));
    for key in ["cold", "pin", "read", "rewritten", &long] {
        call(&store, &["SET", key, "1"]).await;
    }
    let written = store.write(Vec::new(), vec![plain(script.clone(), Some("1".into()))]).await.unwrap();
    let mut listed: Vec<_> = candidates(&store).await.into_iter().map(|one| (one.key, one.version)).collect();
    listed.push((script.clone(), written.version));
    call(&store, &["SET", "rewritten", "2"]).await;
    let counts = store.dispatcher().replicas().reader().engine().read_counts();
    counts.set_enabled(true);
    counts.record(b"read", RecordType::Plain);

    assert_eq!(store.evict(listed.clone(), 0).await.unwrap_err().kind(), ErrorKind::Precondition);
    cluster.prefixes().store(Arc::new(rules(Policy::AllKeys)));
    assert_eq!(store.evict(listed.clone(), 0).await.unwrap(), [Bytes::from("cold"), keys::stored(0, &long.into())]);
    let left: Vec<_> = store.scan(b"", b"", false, 10, true).await.unwrap().into_iter().map(|one| one.key).collect();
    assert_eq!(left, [Bytes::from("pin"), "read".into(), "rewritten".into(), script]);
    assert_eq!(store.evict(listed, 1).await.unwrap(), ["read"]);
    cluster.stop().await;
}
