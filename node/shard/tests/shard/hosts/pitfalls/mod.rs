//! What the library underneath gets wrong in careless hands, where no other test shows it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{KeyRange, Mutation};
use thermocline_harness::eventually;
use thermocline_shard::command::Write;
use thermocline_shard::host::{Consistency, ReadError, WriteError};
use thermocline_shard::{Epoch, ReplicaId};

use super::{ONE, SHARD, THREE, TWO, grown};

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_cut_off_does_not_raise_its_term() {
    let fleet = grown().await;
    let leader = fleet.leader(SHARD).await.0;
    let other = if leader == ONE { TWO } else { ONE };
    fleet.settled(SHARD).await;
    let alone = fleet.host(other).of_shard(SHARD).unwrap();
    fleet.cut(other);
    let before = alone.replica().term();
    // Several elections long. Without a vote before the vote it would come back with a higher term and end the leader's.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(alone.replica().term(), before);
    fleet.join(other);
    fleet.put("after").await;
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_nobody_goes_on_with_is_brought_to_its_end_by_whoever_leads() {
    let fleet = grown().await;
    fleet.settled(SHARD).await;
    let (leader, leading) = fleet.leader(SHARD).await;
    let resident = fleet.host(leader).of_shard(SHARD).unwrap();
    // The first of its two entries reaches nobody before the one who asked for it is gone.
    [TWO, THREE, ONE].into_iter().filter(|node| *node != leader).for_each(|node| fleet.stick(node, true));
    let voters = BTreeSet::from([leading, ReplicaId(12)]);
    let members = resident.replica().group().members_changed_at;
    let change = resident.replica().change_voters(voters.iter().copied().collect(), members);
    let asked = tokio::time::timeout(Duration::from_millis(300), change).await;
    assert!(asked.is_err(), "{asked:?}");
    assert!(resident.replica().group().is_joint());
    [ONE, TWO, THREE].into_iter().for_each(|node| fleet.stick(node, false));
    eventually("the members are agreed upon", async || {
        let (node, _) = fleet.leader(SHARD).await;
        let group = fleet.host(node).of_shard(SHARD)?.replica().group();
        (group.is_agreed() && group.voters == [voters.clone()]).then_some(())
    })
    .await;
    fleet.put("after").await;
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_that_leads_because_nobody_else_can_answers_no_client() {
    let fleet = grown().await;
    fleet.settled(SHARD).await;
    let leader = fleet.leader(SHARD).await.0;
    let other = if leader == ONE { TWO } else { ONE };
    fleet.cut(other);
    fleet.put("tail").await;
    // It votes for the witness, which alone has the end of the log, and gets nothing from it.
    fleet.stick(other, true);
    fleet.cut(leader);
    fleet.join(other);
    let witness = fleet.host(THREE).of_shard(SHARD).unwrap();
    let leads = async || {
        let group = witness.replica().group();
        (group.leads() && group.acknowledged_ago.is_some()).then_some(())
    };
    eventually("the witness leads, and the other one says so", leads).await;
    let put = Mutation::Put { key: Bytes::from_static(b"key"), value: Bytes::from_static(b"value") };
    let write = Write { request: None, epoch: Epoch(1), conditions: Vec::new(), mutations: vec![put] };
    let written = tokio::time::timeout(Duration::from_secs(5), witness.write(write)).await;
    assert!(matches!(written, Ok(Err(WriteError::NotLeader { .. }))), "{written:?}");
    let all = KeyRange::all();
    let read = tokio::time::timeout(Duration::from_secs(5), witness.begin_read(&all, Consistency::Leader)).await;
    assert!(matches!(read, Ok(Err(ReadError::NotLeader { .. }))), "it has no data to read");
    // As soon as the other one has what it lacked it leads.
    fleet.stick(other, false);
    fleet.put("after").await;
    assert_eq!(fleet.leader(SHARD).await.0, other);
    assert_eq!(fleet.hash(other).records, 52);
    fleet.stop().await;
}
