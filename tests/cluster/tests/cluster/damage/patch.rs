//! Both replicas are damaged.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec};

use super::{
    KEYS, advised_deletes, await_healing, check_all, fill_both, flip, get, key, move_to, plain_client, scrub, value,
};

/// Corrupts one key's block on the leader of its shard, and another's on the follower.
fn flip_both(cluster: &Cluster, on_leader: usize, on_follower: usize) -> Result<Vec<PathBuf>> {
    let shard = cluster.shard_of(&key(on_leader))?;
    Ok([flip(cluster, &shard.leader, "warm", on_leader)?, flip(cluster, shard.follower()?, "warm", on_follower)?]
        .concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_with_different_bad_blocks_serve_and_repair_each_other() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    fill_both(&cluster).await?;
    move_to(&cluster, "warm")?;
    cluster.split(&key(200))?;
    let client = cluster.client().await?;

    let files = flip_both(&cluster, 400, 900)?;
    for node in NODES {
        for number in [400, 900] {
            assert_eq!(get(&mut plain_client(&cluster, node)?, number).await?, Some(value(number)));
        }
    }
    await_healing(&cluster, &files)?;

    // No client reads these.
    let files = flip_both(&cluster, 600, 1200)?;
    let (code, report) = scrub(&cluster, &[])?;
    ensure!(code == Some(0), "{report}");
    await_healing(&cluster, &files)?;

    let backup = cluster.run(&["backup", &cluster.repository()])?;
    assert_eq!(backup["records"], KEYS, "{backup}");
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| cluster.on_both_replicas(|| runtime.block_on(check_all(&client, None))))?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_advises_to_delete_only_the_range_that_both_replicas_have_lost() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    fill_both(&cluster).await?;
    move_to(&cluster, "warm")?;
    let (shard, mut files) = (cluster.shard_of("key/")?, Vec::new());
    for (node, own) in [(shard.leader.as_str(), 400), (shard.follower()?, 900)] {
        files.extend([flip(&cluster, node, "warm", own)?, flip(&cluster, node, "warm", 700)?].concat());
    }

    let deletes = advised_deletes(&cluster)?;
    ensure!(deletes.len() == 1, "{deletes:?}");
    let mut plain = plain_client(&cluster, shard.witness()?)?;
    assert_eq!(get(&mut plain, 700).await.unwrap_err().code(), tonic::Code::DataLoss);
    cluster.run(&Vec::from_iter(deletes[0].split(' ')))?;
    await_healing(&cluster, &files)?;
    for number in [400, 650, 700, 750, 900] {
        assert_eq!(get(&mut plain, number).await?, (number != 700).then(|| value(number)));
    }
    cluster.finish()
}
