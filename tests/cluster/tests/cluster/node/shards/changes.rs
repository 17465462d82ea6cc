//! The changes between two snapshots of a backup.

use thermocline_harness::{FIRST, NodeGroup, eventually};
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_proto::v1::recovery_client::RecoveryClient;
use thermocline_proto::v1::{self, backups_client::BackupsClient, cuts_client::CutsClient, record_change::Kind};
use tonic::Code;
use tonic::transport::Channel;

/// It has no changes itself.
const WITNESS: usize = 2;

fn header() -> v1::BackupHeader {
    v1::BackupHeader { cluster_id: "test-1".to_owned(), forwarded: false }
}

async fn admin(cluster: &NodeGroup, node: usize) -> Channel {
    let [_, admin] = cluster.process(node).channels().await;
    admin
}

async fn snapshot_positions(cluster: &NodeGroup) -> v1::Positions {
    let mut all = v1::Positions { bounds: vec!["".into()], positions: Vec::new() };
    while let Some(start) = all.bounds.last().filter(|start| **start != FIRST_OWN_KEY).cloned() {
        let first = eventually("the shard is exported", async || {
            let request = v1::ExportShardRequest { header: Some(header()), start: start.clone(), ..Default::default() };
            let mut stream =
                BackupsClient::new(admin(cluster, WITNESS).await).export_shard(request).await.ok()?.into_inner();
            stream.message().await.ok()?
        })
        .await;
        all.bounds.push(first.shard_end);
        all.positions.push(first.position);
    }
    all
}

/// The sorted keys that were put, and the number of gaps.
async fn read(node: &Channel, after: &v1::Positions, through: Option<&v1::Positions>) -> (String, usize) {
    let mut request =
        v1::ReadChangesRequest { header: Some(header()), after: Some(after.clone()), through: through.cloned() };
    let (mut client, mut keys) = (CutsClient::new(node.clone()), Vec::new());
    loop {
        let response =
            eventually("the changes are read", async || client.read_changes(request.clone()).await.ok()).await;
        let v1::ReadChangesResponse { changes, cursor, gaps, caught_up } = response.into_inner();
        for change in changes {
            let Some(Kind::Put(record)) = &change.kind else { panic!("{change:?}") };
            keys.push(record.key.escape_ascii().to_string());
        }
        if caught_up || !gaps.is_empty() {
            keys.sort();
            return (keys.join(" "), gaps.len());
        }
        request.after = cursor;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retained_changes_are_exact_across_a_split_a_merge_a_move_and_restarts() {
    let mut cluster = NodeGroup::grown(4, &[]).await;
    cluster.put(0, "before", "1").await;
    let witness = admin(&cluster, WITNESS).await;
    let mut client = CutsClient::new(witness.clone());
    let retain = |consumer: &str, ttl_seconds| v1::RetainChangesRequest {
        header: Some(header()),
        consumer: consumer.to_owned(),
        after: None,
        ttl_seconds,
    };
    assert_eq!(client.retain_changes(retain("", 600)).await.unwrap_err().code(), Code::InvalidArgument);
    eventually("the data nodes have the consumer", async || {
        client.retain_changes(retain("test", 600)).await.ok()?;
        let is_told = |node| cluster.folder(node).path().join("root/backup-spool/consumers").exists();
        [0, 1].into_iter().all(is_told).then_some(())
    })
    .await;
    let start = snapshot_positions(&cluster).await;
    cluster.put(0, "x", "1").await;
    let right = cluster.split(FIRST, "m").await;
    cluster.until_routes(2, 3).await;
    cluster.put(0, "a", "1").await;
    cluster.put(0, "y", "1").await;
    let end = snapshot_positions(&cluster).await;
    cluster.put(0, "z", "1").await;
    cluster.merge(FIRST, right).await;
    cluster.put(0, "n", "1").await;
    cluster.move_replica(FIRST, 0, 3).await;
    cluster.transfer(FIRST, 3).await;
    cluster.put(0, "b", "1").await;
    for is_killed in [true, false] {
        for node in [0, 1] {
            if is_killed {
                cluster.kill(node);
            } else {
                cluster.stop_one(node);
            }
            cluster.restart(node);
        }
        assert_eq!(read(&witness, &start, Some(&end)).await, ("a x y".to_owned(), 0), "killed: {is_killed}");
        assert_eq!(read(&witness, &end, None).await, ("b n z".to_owned(), 0), "killed: {is_killed}");
    }

    eventually("the released changes are a gap", async || {
        client.retain_changes(retain("test", 0)).await.ok()?;
        (read(&witness, &start, Some(&end)).await.1 > 0).then_some(())
    })
    .await;
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_quorum_is_a_gap_also_on_the_way_to_an_earlier_cut() {
    let mut cluster = NodeGroup::grown(3, &[]).await;
    let start = snapshot_positions(&cluster).await;
    cluster.put(0, "x", "1").await;
    let end = snapshot_positions(&cluster).await;
    cluster.settled(FIRST).await;
    let node = admin(&cluster, 0).await;
    assert_eq!(read(&node, &start, Some(&end)).await, ("x".to_owned(), 0));

    cluster.kill(1);
    cluster.kill(WITNESS);
    let mut recovery = RecoveryClient::new(node.clone());
    let survivor = recovery.describe_survivor(v1::DescribeSurvivorRequest {}).await.unwrap().into_inner();
    let nodes = survivor.peers.iter().map(|peer| peer.node).collect();
    let fence = v1::RecoveryFence { nodes, id_floor: 1 << 20, version_floor: 1 << 44, ..Default::default() };
    recovery.fence_nodes(fence).await.unwrap();
    for v1::SurvivingReplica { replica, .. } in survivor.replicas {
        recovery.force_quorum(v1::ForceQuorumRequest { replica, limit: "".into() }).await.unwrap();
    }
    cluster.put(0, "y", "1").await;
    assert_eq!(read(&node, &end, None).await, (String::new(), 1));
    assert_eq!(read(&node, &start, Some(&end)).await, (String::new(), 1));
    cluster.kill(0);
}
