//! Moves between nodes, over supervisors that come and go.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::{Kind, Object};
use thermocline_proto::v1;
use tokio::time::Instant;

use super::memory_home::MemoryHome;
use super::played_node::PlayedNode;
use super::{CLUSTER, Controller, HOT, PATIENCE};
use crate::desired;
use crate::revision::Memory;

const POOL: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: StoragePool, metadata: {name: main}, spec: {cluster: demo, replicas: 2, replication: {data: 1}, tiers: [{name: hot}]}}";
const MOVE: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {name: m}, spec: {cluster: demo, kind: MoveReplica, shard: 1, from: main-0, to: main-1}}";

/// Two nodes, the first of which has the index of shards and the users' shard.
struct Scene {
    home: Arc<MemoryHome>,
    nodes: [PlayedNode; 2],
}

fn shard(number: u64, members: &[(u64, u64)]) -> v1::ShardStatus {
    let member = |(replica, node): &(u64, u64)| v1::MemberStatus {
        replica: *replica,
        node: *node,
        witness: false,
        votes: true,
        lag: Some(0),
    };
    // The index of shards is the last one.
    let (start, end) = if number == 0 { ("z", "") } else { ("", "z") };
    v1::ShardStatus {
        shard: number,
        epoch: 1,
        start: start.into(),
        end: end.into(),
        replica: members[0].0,
        leads: true,
        leader: members[0].1,
        term: 1,
        members: members.iter().map(member).collect(),
        ..v1::ShardStatus::default()
    }
}

impl Scene {
    async fn new() -> Self {
        let home = Arc::new(MemoryHome::default());
        for (text, uid) in [(CLUSTER, "c"), (HOT, "h"), (POOL, "p"), (MOVE, "move")] {
            home.0.lock().apply(text, uid);
        }
        let nodes = [PlayedNode::start("main-0").await, PlayedNode::start("main-1").await];
        let desired = desired::desired(&home.0.lock().objects, &*home, &mut Memory::default());
        for (number, node) in (1..).zip(&nodes) {
            home.0.lock().runs_at(node.name, &desired.nodes[node.name].run.fingerprint, node.address);
            node.played.lock().node_id = number;
        }
        nodes[0].played.lock().shards = vec![shard(0, &[(1, 1)]), shard(1, &[(10, 1)])];
        Self { home, nodes }
    }

    /// Rounds of one supervisor until something is so, and a few more; then it is gone.
    async fn supervisor(&self, rounds: usize, so: impl Fn(&Self) -> bool) {
        let mut controller = Controller::new(Arc::clone(&self.home), || Timestamp::UNIX_EPOCH).await.unwrap();
        let begun = Instant::now();
        while !so(self) {
            assert!(begun.elapsed() < PATIENCE, "not so after {PATIENCE:?}: {:?}", self.phase());
            controller.round().await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for _ in 0..rounds {
            controller.round().await.unwrap();
        }
    }

    /// A node ends whose disks are gone or not.
    fn ends_with_disks(&self, node: &str, disks: bool) {
        let mut held = self.home.0.lock();
        let desired = desired::desired(&held.objects, &*self.home, &mut Memory::default());
        held.ends(node);
        held.run.clear();
        if disks {
            held.kept.insert(node.to_owned(), desired.nodes[node].run.config.clone());
        }
    }

    fn runs(&self) -> Vec<String> {
        self.home.0.lock().run.iter().map(|run| run.name.clone()).collect()
    }

    fn phase(&self) -> Option<String> {
        let held = self.home.0.lock();
        let migration = held.objects.iter().find(|object| object.kind() == Kind::Migration).map(Object::to_json);
        Some(migration?.unwrap()["status"]["phase"].as_str()?.to_owned())
    }

    fn is(&self, phase: &str) -> bool {
        self.phase().as_deref() == Some(phase)
    }

    fn begun(&self) -> Vec<u64> {
        self.nodes[0].played.lock().begun.clone()
    }

    /// What the leader does next: the job ends, and the copy goes.
    fn ends(&self, outcome: &str) {
        let mut leader = self.nodes[0].played.lock();
        let mut job = leader.shards[1].job.take().unwrap();
        job.outcome = outcome.to_owned();
        if outcome == "Cancelled" {
            leader.shards[1].ended.push(job);
            return;
        }
        leader.shards.truncate(1);
        let mut moved = shard(1, &[(11, 2)]);
        moved.ended.push(job);
        self.nodes[1].played.lock().shards = vec![moved];
    }
}

#[tokio::test]
async fn a_supervisor_that_is_gone_at_any_step_is_followed_by_one_that_goes_on_with_the_same_job() {
    for rounds in 0..3 {
        let scene = Scene::new().await;
        // One is gone when its object says that it has begun, one when the leader was asked, one when it shows.
        scene.supervisor(rounds, |scene| scene.is("Running")).await;
        scene.supervisor(rounds, |scene| !scene.begun().is_empty()).await;
        scene.supervisor(rounds, |scene| !scene.begun().is_empty()).await;
        scene.supervisor(rounds, |scene| scene.nodes[0].played.lock().shards[1].job.is_some()).await;
        scene.ends("Done");
        scene.supervisor(rounds, |scene| scene.is("Completed")).await;
        let jobs: BTreeSet<u64> = scene.begun().into_iter().collect();
        assert_eq!(jobs.len(), 1, "{:?}", scene.begun());
        scene.supervisor(3, |scene| scene.home.0.lock().memory.shard_jobs.is_empty()).await;
    }
}

#[tokio::test]
async fn a_move_that_is_deleted_while_nobody_supervises_is_cancelled_by_the_next_one() {
    let scene = Scene::new().await;
    scene.supervisor(0, |scene| scene.nodes[0].played.lock().shards[1].job.is_some()).await;
    scene.home.0.lock().delete(Kind::Migration, "m");
    scene.supervisor(0, |scene| scene.nodes[0].played.lock().shards[1].job.as_ref().unwrap().cancelled).await;
    scene.ends("Cancelled");
    scene.supervisor(0, |scene| scene.home.0.lock().memory.shard_jobs.is_empty()).await;
    assert_eq!(scene.begun().into_iter().collect::<BTreeSet<_>>().len(), 1);
}

#[tokio::test]
async fn a_node_whose_disks_are_gone_is_another_one_from_then_on_unless_they_had_what_nobody_else_has() {
    let scene = Scene::new().await;
    let have_served = |scene: &Scene| {
        let held = scene.home.0.lock();
        let served = |object: &&Object| match object {
            Object::StorageNode(node) => node.status.as_ref().is_some_and(|status| status.version.is_some()),
            _ => false,
        };
        held.objects.iter().filter(served).count() == 2
    };
    scene.supervisor(3, have_served).await;
    scene.ends_with_disks("main-1", true);
    scene.supervisor(3, |scene| !scene.runs().is_empty()).await;
    assert!(scene.runs().iter().all(|node| node == "main-1"), "{:?}", scene.runs());
    scene.home.0.lock().kept.clear();
    scene.ends_with_disks("main-1", false);
    scene.supervisor(3, |scene| !scene.runs().is_empty()).await;
    assert!(scene.runs().iter().all(|node| node == "main-2"), "{:?}", scene.runs());
    assert_eq!(scene.home.0.lock().forgotten, ["main-1"]);

    let scene = Scene::new().await;
    scene.supervisor(3, have_served).await;
    scene.ends_with_disks("main-0", false);
    let rounds = std::cell::Cell::new(0);
    let many = |_: &Scene| rounds.replace(rounds.get() + 1) >= 50;
    scene.supervisor(0, many).await;
    assert_eq!((scene.runs(), scene.home.0.lock().forgotten.len()), (Vec::new(), 0));
}

#[tokio::test]
async fn a_status_from_before_the_loss_does_not_let_a_node_go() {
    let scene = Scene::new().await;
    let mut controller = Controller::new(Arc::clone(&scene.home), || Timestamp::UNIX_EPOCH).await.unwrap();
    let begun = Instant::now();
    while controller.round().await.unwrap().serving < 2 {
        assert!(begun.elapsed() < PATIENCE, "the nodes are not heard");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let desired = desired::desired(&scene.home.0.lock().objects, &*scene.home, &mut Memory::default());
    // The runtime has one thread, so the controller hears nothing of this before it decides.
    scene.nodes[0].played.lock().shards[1].leads = false;
    controller.give_up("main-1", &desired, "lost").await;
    assert!(!crate::roster::is_struck_off(&controller.memory.rosters, "main-1"));
}

#[tokio::test]
async fn the_remaining_volumes_of_a_replaced_node_stay_while_a_witness_leads() {
    let scene = Scene::new().await;
    scene.supervisor(3, |scene| scene.home.0.lock().objects.iter().any(|object| object.name() == "main-1")).await;
    scene.ends_with_disks("main-1", false);
    scene.nodes[0].played.lock().shards[1].witness = true;
    crate::roster::strike_off(&mut scene.home.0.lock().memory.rosters, "main-1");
    let is_kept = |event: &crate::event::Event| event.reason == "DisksKept" && event.message.contains("shard 1");
    scene.supervisor(3, |scene| scene.home.0.lock().events.iter().any(is_kept)).await;
    assert!(scene.home.0.lock().discarded.is_empty());
    scene.nodes[0].played.lock().shards[1].witness = false;
    scene.supervisor(0, |scene| scene.home.0.lock().discarded == ["main-1"]).await;
}

#[tokio::test]
async fn the_disks_of_a_node_that_was_given_up_stay_until_no_shard_counts_on_them() {
    let scene = Scene::new().await;
    let members = |members: &[(u64, u64)]| scene.nodes[0].played.lock().shards[1] = shard(1, members);
    members(&[(10, 1), (11, 2)]);
    scene.supervisor(3, |scene| scene.home.0.lock().objects.iter().any(|object| object.name() == "main-1")).await;
    scene.ends_with_disks("main-1", true);
    crate::roster::strike_off(&mut scene.home.0.lock().memory.rosters, "main-1");
    scene.supervisor(20, |scene| !scene.runs().is_empty()).await;
    assert!(scene.home.0.lock().discarded.is_empty());
    members(&[(10, 1)]);
    scene.supervisor(0, |scene| scene.home.0.lock().discarded == ["main-1"]).await;
}
