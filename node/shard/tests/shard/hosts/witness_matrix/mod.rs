//! Leader, other data replica and witness, each killed, paused and cut off, while the other data replica lacks nothing, some of
//! the log's end, or more than any log has; at rest, and at the moment in which a new replica votes in the place of one of them.

use std::time::Duration;

use bytes::Bytes;
use thermocline_harness::eventually;
use thermocline_shard::host::LogBounds;
use thermocline_shard::job::{JobKind, JobOutcome};
use thermocline_shard::{NodeId, ReplicaId};

use super::fleet::Fleet;
use super::{FOUR, ONE, SHARD, THREE, TWO, grown_with};

const BOUNDS: LogBounds = LogBounds {
    step_bytes: 32 << 10,
    step_entries: 200,
    lag_bytes: 128 << 10,
    kept_bytes: 256 << 10,
    patience: Duration::from_secs(1),
    stuck: Duration::from_secs(600),
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Crash,
    Pause,
    Partition,
}

/// One of the three, by what it was when nothing had happened yet.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Victim {
    Leader,
    Other,
    Witness,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Lag {
    Nothing,
    Entries,
    BeyondTheLog,
}

impl Fault {
    async fn begin(self, fleet: &Fleet, node: NodeId) {
        match self {
            Self::Crash => fleet.kill(node).await,
            Self::Pause => fleet.pause(node),
            Self::Partition => fleet.cut(node),
        }
    }

    async fn end(self, fleet: &Fleet, node: NodeId) {
        match self {
            Self::Crash => fleet.run(node).await,
            Self::Pause => fleet.go_on(node),
            Self::Partition => fleet.join(node),
        }
    }
}

impl Victim {
    fn node(self, leader: NodeId, other: NodeId) -> NodeId {
        match self {
            Self::Leader => leader,
            Self::Other => other,
            Self::Witness => THREE,
        }
    }

    /// Who is replaced while members change: the one that lags, and where none does each of them beside each victim.
    const fn replaced(fault: Fault, lag: Lag) -> Self {
        match (lag, fault) {
            (Lag::Nothing, Fault::Crash) => Self::Witness,
            (Lag::Nothing, Fault::Pause) => Self::Leader,
            _ => Self::Other,
        }
    }
}

/// By this a new replica on the fourth node takes the place of one of the three.
fn replacement(fleet: &Fleet, leaving_node: NodeId) -> JobKind {
    let member = fleet.host(leaving_node).of_shard(SHARD).unwrap();
    let (leaving, role) = (member.replica().id(), member.replica().role());
    JobKind::Move { replica: ReplicaId(40), node: FOUR, role, leaving, leaving_node }
}

/// Keys that were acknowledged.
struct Written(Vec<String>);

impl Written {
    async fn put(&mut self, fleet: &Fleet, key: String, value: Bytes) {
        fleet.put_value(&key, value).await;
        self.0.push(key);
    }
}

/// Lets the other data replica fall behind. It stays cut off.
async fn fall_behind(fleet: &Fleet, leader: NodeId, other: NodeId, lag: Lag, written: &mut Written) {
    let log = |node| fleet.host(node).of_shard(SHARD).unwrap();
    fleet.cut(other);
    match lag {
        Lag::Nothing => {}
        Lag::Entries => {
            for number in 0..100 {
                written.put(fleet, format!("tail{number:03}"), Bytes::from_static(b"value")).await;
            }
        }
        Lag::BeyondTheLog => {
            for number in 0..32 {
                written.put(fleet, format!("large{number:03}"), vec![7; 32 << 10].into()).await;
            }
            let lacks = log(other).replica().group().last;
            for node in [leader, THREE] {
                let gone = async || (log(node).replica().purged() > lacks).then_some(());
                eventually("no log has what it lacks", gone).await;
            }
        }
    }
}

/// For a while, whoever leads of those that are left has all that was acknowledged: up to this entry.
async fn nobody_leads_without(fleet: &Fleet, away: NodeId, entry: u64) {
    for _ in 0..60 {
        for node in [ONE, TWO, FOUR].into_iter().filter(|node| *node != away) {
            let Some(resident) = fleet.host(node).of_shard(SHARD) else { continue };
            let group = resident.replica().group();
            assert!(!group.leads() || group.last >= entry, "{node} leads and lacks what was acknowledged");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn nothing_is_lost(victim: Victim, fault: Fault, lag: Lag, moving: bool) {
    let fleet = grown_with(BOUNDS).await;
    let mut written = Written((0..50).map(|number| format!("key{number:03}")).collect());
    let (leader, leading) = fleet.leader(SHARD).await;
    let other = if leader == ONE { TWO } else { ONE };
    fleet.settled(SHARD).await;
    if lag != Lag::Nothing {
        fall_behind(&fleet, leader, other, lag, &mut written).await;
    }
    let shard = fleet.host(leader).of_shard(SHARD).unwrap();
    let mut members = [leader, other, THREE];
    if moving {
        let leaving = Victim::replaced(fault, lag).node(leader, other);
        members = members.map(|node| if node == leaving { FOUR } else { node });
        fleet.keep_joint(Some(FOUR));
        fleet.begin_job(SHARD, 3, replacement(&fleet, leaving)).await;
        eventually("the members are joint", async || fleet.is_kept_joint().then_some(())).await;
    }
    let acknowledged = shard.replica().group().applied;
    drop(shard);
    let node = victim.node(leader, other);
    fault.begin(&fleet, node).await;
    fleet.keep_joint(None);
    if (victim, fault) != (Victim::Other, Fault::Partition) {
        fleet.join(other);
    }
    if victim == Victim::Leader && lag == Lag::BeyondTheLog {
        // Whoever has everything is away, unless the new replica has it and votes.
        nobody_leads_without(&fleet, node, acknowledged).await;
    } else {
        written.put(&fleet, "during".to_owned(), Bytes::from_static(b"value")).await;
    }
    fault.end(&fleet, node).await;
    written.put(&fleet, "after".to_owned(), Bytes::from_static(b"value")).await;
    if moving {
        fleet.ended(SHARD, 3, JobOutcome::Done).await;
    }
    fleet.settled(SHARD).await;
    let [one, two, witness] = members;
    for node in [one, two] {
        let store = fleet.host(node).store().clone();
        let lost: Vec<_> = written.0.iter().filter(|key| store.get(key.as_bytes()).unwrap().is_none()).collect();
        assert_eq!(lost, Vec::<&String>::new(), "acknowledged, and not on {node} ({leading} led)");
    }
    assert_eq!(fleet.hash(one), fleet.hash(two), "they differ");
    assert_eq!(fleet.hash(witness).records, 0, "a witness stores nothing");
    fleet.stop().await;
}

/// A module for each replica and what happens to it, with a test for each lag.
macro_rules! nothing_is_lost_where {
    ($($place:ident: $victim:ident $fault:ident $suite:ident;)*) => { $(
        mod $place {
            use super::{Fault::$fault, Lag, Victim::$victim, nothing_is_lost};

            nothing_is_lost_where! { $victim $fault
                $suite and_all_are_even: Lag::Nothing, false;
                slow and_a_data_replica_lacks_100_entries: Lag::Entries, false;
                $suite and_no_log_has_what_a_data_replica_lacks: Lag::BeyondTheLog, false;
                $suite and_all_are_even_while_members_change: Lag::Nothing, true;
                $suite and_a_data_replica_lacks_100_entries_while_members_change: Lag::Entries, true;
                slow and_no_log_has_what_a_data_replica_lacks_while_members_change: Lag::BeyondTheLog, true;
            }
        }
    )* };
    ($victim:ident $fault:ident $($suite:ident $name:ident: $lag:expr, $moving:expr;)*) => { $(
        #[suite::$suite]
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            nothing_is_lost($victim, $fault, $lag, $moving).await;
        }
    )* };
}

nothing_is_lost_where! {
    nothing_is_lost_where_the_leader_crashes: Leader Crash slow;
    nothing_is_lost_where_the_leader_is_paused: Leader Pause long;
    nothing_is_lost_where_the_leader_is_cut_off: Leader Partition long;
    nothing_is_lost_where_the_other_data_replica_crashes: Other Crash long;
    nothing_is_lost_where_the_other_data_replica_is_paused: Other Pause long;
    nothing_is_lost_where_the_other_data_replica_is_cut_off: Other Partition long;
    nothing_is_lost_where_the_witness_crashes: Witness Crash long;
    nothing_is_lost_where_the_witness_is_paused: Witness Pause long;
    nothing_is_lost_where_the_witness_is_cut_off: Witness Partition long;
}

/// One that does not come back: writes go on before there is another one, and that one is as good.
async fn writes_outlast(victim: Victim) {
    let fleet = grown_with(BOUNDS).await;
    let (leader, _) = fleet.leader(SHARD).await;
    let other = if leader == ONE { TWO } else { ONE };
    fleet.settled(SHARD).await;
    let dead = victim.node(leader, other);
    let left = if victim == Victim::Leader { other } else { leader };
    let kind = replacement(&fleet, dead);
    // Soon more than any log keeps for it.
    let writing = fleet.write_values("during", vec![7; 4 << 10].into());
    fleet.kill(dead).await;
    // For now nobody can take its place.
    fleet.cut(FOUR);
    fleet.begin_job(SHARD, 3, kind).await;
    let before = writing.acknowledged();
    eventually("writes go on", async || (writing.acknowledged() > before + 100).then_some(())).await;
    let before = writing.acknowledged();
    fleet.join(FOUR);
    fleet.ended(SHARD, 3, JobOutcome::Done).await;
    assert!(writing.acknowledged() > before, "writes stood still until it was replaced");
    let written = writing.stop().await;
    fleet.settled(SHARD).await;
    // Another one may be lost now: the new one is as good.
    fleet.cut(left);
    fleet.put("with the new one").await;
    assert_eq!(fleet.hash(FOUR).records, if victim == Victim::Witness { 0 } else { 50 + written + 1 });
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_dead_stops_no_write_until_it_is_replaced() {
    writes_outlast(Victim::Leader).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_replica_that_is_dead_stops_no_write_until_it_is_replaced() {
    writes_outlast(Victim::Other).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_that_is_dead_stops_no_write_until_it_is_replaced() {
    writes_outlast(Victim::Witness).await;
}
