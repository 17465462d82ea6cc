//! Clients of one node process while it is killed, stopped, cut off and its clock jumps: what they saw is linearizable.
//!
//! `THERMOCLINE_SEED` repeats a schedule of faults and the calls, `HISTORY_SECONDS` lengthens the runs, and with
//! `HISTORY_FOLDER` the histories and the pictures of violations stay there.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::unwrap_in_result)]

mod support;

use std::net::SocketAddr;

use support::run::{CLIENTS, Run, milliseconds, palette};
use support::{DEVICES, FaultyNode, address, clients, host};
use thermocline_client::Client;
use thermocline_faults::{ClockError, Fault, Link, Palette, Rule, Surroundings};
use thermocline_harness::{CLUSTER_ID, eventually};
use thermocline_histories::Verdict;
use thermocline_proto::v1;

/// One node with what is around it: faults of process 0 are its own.
struct Around {
    node: FaultyNode,
    links: Vec<Link>,
    /// Whether a killed node comes back empty.
    forgets: bool,
}

impl Around {
    fn of(node: FaultyNode) -> Self {
        Self { node, links: Vec::new(), forgets: false }
    }
}

impl Surroundings for Around {
    type Error = ClockError;

    fn begin(&mut self, fault: &Fault) -> Result<(), ClockError> {
        let Fault::Link { link, rule } = fault else { return self.node.set(fault, true) };
        self.links[*link].set(*rule);
        Ok(())
    }

    fn end(&mut self, fault: &Fault) -> Result<(), ClockError> {
        if self.forgets {
            for device in DEVICES.map(|device| self.node.folder.path().join(device)) {
                std::fs::remove_dir_all(&device).and_then(|()| std::fs::create_dir(&device)).unwrap();
            }
        }
        let Fault::Link { link, .. } = fault else { return self.node.set(fault, false) };
        self.links[*link].set(Rule::PASS);
        Ok(())
    }
}

/// Eight clients of a node at this address.
async fn eight(host: &str) -> Vec<Client> {
    clients(CLIENTS, address(host, 7400), address(host, 7401)).await
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_killed_and_stopped_under_load_stays_linearizable() {
    let host = host(1);
    let around = Around::of(FaultyNode::start(&host));
    let run = Run::new("kill-and-pause", 20, Palette { kills: 2, pauses: 1, ..palette() });
    run.must_be_linearizable(eight(&host).await, around).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_behind_links_that_misbehave_stays_linearizable() {
    let host = host(2);
    let node = FaultyNode::start(&host);
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let kv = Link::open(any, address(&host, 7400)).await.unwrap();
    let admin = Link::open(any, address(&host, 7401)).await.unwrap();
    let clients = clients(CLIENTS, kv.address(), admin.address()).await;
    let around = Around { links: vec![kv], ..Around::of(node) };
    let run = Run::new("links", 15, Palette { links: 1, network: 1, ..palette() });
    run.must_be_linearizable(clients, around).await;
    drop(admin);
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_jumps_stays_linearizable_over_restarts() {
    let host = host(3);
    let around = Around::of(FaultyNode::start(&host));
    let run = Run::new("clock", 15, Palette { clocks: 2, kills: 1, ..palette() });
    run.must_be_linearizable(eight(&host).await, around).await;
}

#[suite::slow]
#[test]
fn a_node_takes_a_clock_that_jumped_for_the_time() {
    let mut node = FaultyNode::start(&host(4));
    let day = |node: &FaultyNode| {
        let log = node.node.log();
        log.get(..10).unwrap_or_else(|| panic!("no time in the log: {log}")).to_owned()
    };
    let today = day(&node);
    node.clock.jump(-3 * 24 * 60 * 60).unwrap();
    node.restart();
    assert!(day(&node) < today, "{} is before {today}", day(&node));
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_comes_back_without_its_data_is_a_violation() {
    let host = host(5);
    let around = Around { forgets: true, ..Around::of(FaultyNode::start(&host)) };
    let quiet = (milliseconds(3000), milliseconds(3000));
    let run = Run::new("forgets", 10, Palette { kills: 1, quiet, ..palette() });
    let ran = run.judged(eight(&host).await, around).await;
    assert!(matches!(ran.verdict, Verdict::Violation { .. }), "{:?}", ran.verdict);
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_logs_failed_ends_with_the_reason_and_has_all_after_a_restart() {
    let host = host(6);
    let mut node = FaultyNode::start_member(0, &host, &host, &[]);
    let client = clients(1, address(&host, 7400), address(&host, 7401)).await.remove(0);
    let begin = v1::InitializeRequest { cluster_id: CLUSTER_ID.to_owned() };
    client.admin(0).unwrap().initialize(begin).await.unwrap();
    eventually("the shard is led", async || client.put("a", "1").await.is_ok()).await;
    node.fill_up(0, true);
    client.put("b", "1").await.unwrap_err();
    assert_eq!(node.node.wait().code(), Some(1));
    let said = node.node.log();
    assert!(said.contains("the Raft log store is no longer writable"), "{said}");
    node.fill_up(0, false);
    node.restart();
    let read = eventually("it serves again", async || client.get("a").await.ok()).await;
    assert_eq!(read.unwrap().value, "1");
}
