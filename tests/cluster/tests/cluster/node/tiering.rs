//! Tiering as a client of a standalone node sees it: prefetch and `explain`.

use thermocline_harness::Node;
use thermocline_harness::requests::{batch, move_range, noise, put, put_mutation, value};
use thermocline_proto::v1;

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn sequential_point_reads_of_cold_data_use_most_of_what_is_prefetched() {
    const RECORDS: u64 = 2500;
    const VALUE_BYTES: usize = 4000;
    let key = |number: u64| format!("row/{number:06}");
    let node = Node::start(&["--memory-limit", "64Mi"]);
    let mut kv = node.kv().await;
    for first in (0..RECORDS).step_by(100) {
        let puts = (first..first + 100).map(|number| put_mutation(key(number), noise(number, VALUE_BYTES)));
        kv.write(batch(puts.collect())).await.unwrap();
    }
    let told = move_range(&mut node.admin().await, "", "", "cold").await;
    assert_eq!(told.last().unwrap().state, "completed", "{told:?}");
    let metric = |name: &str| node.metric(name).unwrap();
    let data_bytes = RECORDS as f64 * VALUE_BYTES as f64;
    assert!(data_bytes > 2.0 * metric("thermocline_row_cache_capacity_bytes"));

    for number in 0..RECORDS {
        assert_eq!(value(&mut kv, key(number)).await.unwrap(), noise(number, VALUE_BYTES));
    }
    let (fetched, used) =
        (metric("thermocline_prefetched_bytes_total"), metric("thermocline_prefetch_used_bytes_total"));
    assert!(fetched > data_bytes / 10.0, "only {fetched} bytes were prefetched");
    assert!(used >= 0.6 * fetched, "{used} of {fetched} prefetched bytes were used");
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_names_the_whole_wait_of_a_key_whose_range_was_never_read() {
    let node = Node::start(&[]);
    let mut admin = node.admin().await;
    let temperature =
        |tier: &str| v1::Temperature { tier: tier.to_owned(), reads: 10.0, per_ms: 3_600_000, read_within_ms: 600_000 };
    let policy = v1::Policy {
        generation: 1,
        temperatures: vec![temperature("hot"), temperature("warm")],
        evaluation_interval_ms: 60_000,
        promote_over_demote: 2.0,
        min_residency_ms: 2000,
        ..v1::Policy::default()
    };
    admin.set_policy(v1::SetPolicyRequest { policy: Some(policy) }).await.unwrap();
    node.kv().await.put(put("unread", "value")).await.unwrap();
    let decision = admin.explain(v1::ExplainRequest { key: "unread".into() }).await.unwrap().into_inner().decision;
    for part in ["will move down", "in hot for 10 min without a read", "every 60 s"] {
        assert!(decision.contains(part), "{decision}");
    }
}
