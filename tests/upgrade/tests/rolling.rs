//! A cluster of a release serves clients while its nodes change to this build, one at a time.

use std::fs;

use anyhow::{Result, ensure};
use thermocline_harness::{NODES, Node, Programs, Site};
use thermocline_upgrade::Load;
use thermocline_upgrade::data_set::{self, PREFIXES};

#[suite::upgrade]
#[test]
fn a_loaded_cluster_rolls_from_the_release_to_this_build() -> Result<()> {
    let (released, current) = (Programs::released()?, Programs::current()?);
    ensure!(fs::read(released.node())? != fs::read(current.node())?, "both builds have the same node binary");
    let directory = tempfile::tempdir()?.keep();
    println!("a failure leaves the logs, the data and the history in {}", directory.display());
    let mut cluster = data_set::create_cluster(Site::free(&directory)?, &released)?;
    cluster.until_features_are_enabled()?;
    let released_features = cluster.features(NODES[0])?;
    let mut expected = data_set::load(&cluster)?;
    expected.check_tiers(&cluster)?;

    // The first node to be upgraded has data replicas of the shards `left` and `middle`, and the witness of `right`.
    let [left, middle, right] = PREFIXES;
    let first = cluster.shard_of(right)?.witness()?.to_owned();
    let others: Vec<&str> = NODES.into_iter().filter(|node| *node != first).collect();

    let mut load = Load::start(&cluster, &current, &released)?;
    load.phase("the release serves", &mut cluster, |_| Ok(()))?;
    load.phase("the controller is upgraded", &mut cluster, |cluster| cluster.replace_supervisor(&current))?;
    load.phase("the first node is upgraded", &mut cluster, |cluster| cluster.replace_node(&first, &current))?;

    let mut new_features: Vec<String> = cluster.features(&first)?.into_keys().collect();
    ensure!(released_features.keys().all(|name| new_features.contains(name)), "this build has only {new_features:?}");
    new_features.retain(|name| !released_features.contains_key(name));

    // From here to the next upgrade, `first` is the only new node.
    load.phase("an old leader splits a shard", &mut cluster, |cluster| {
        let shard = cluster.shard_of(left)?;
        let old = if shard.leader == first { shard.follower()? } else { &shard.leader };
        cluster.transfer_leadership(left, old)?;
        cluster.split(&format!("{left}/data/hot/"))
    })?;
    load.phase("a new node takes leadership and splits a shard", &mut cluster, |cluster| {
        cluster.transfer_leadership(middle, &first)?;
        cluster.split(&format!("{middle}/data/hot/"))
    })?;
    load.phase("a new leader sends a snapshot to an old node", &mut cluster, |cluster| {
        let key = format!("{middle}/history/");
        cluster.transfer_leadership(&key, &first)?;
        let (before, after) = (cluster.exchange(&key)?, cluster.shard_of(&key)?);
        ensure!(before.leader == first && after.leader == first, "the new node did not lead: {before:?}, {after:?}");
        Ok(())
    })?;
    load.phase("an old leader sends a snapshot to a new node", &mut cluster, |cluster| {
        let before = cluster.exchange(right)?;
        ensure!(before.witness()? == first, "the new node was not the witness: {before:?}");
        Ok(())
    })?;
    load.phase("old and new replicas hold the same records", &mut cluster, |cluster| {
        cluster.on_both_replicas(|| expected.check_records(cluster))?;
        for programs in [&released, &current] {
            for command in ["shards", "tiers", "heat"] {
                cluster.through(programs).run(&[command])?;
            }
        }
        Ok(())
    })?;
    load.check_replicas(&cluster)?;

    load.phase("the second node is upgraded", &mut cluster, |cluster| cluster.replace_node(others[0], &current))?;
    load.phase("the first node is rolled back", &mut cluster, |cluster| {
        cluster.replace_node(&first, &released)?;
        cluster.on_both_replicas(|| expected.check_records(cluster))
    })?;
    load.phase("the first node is upgraded again", &mut cluster, |cluster| cluster.replace_node(&first, &current))?;
    load.phase("no new feature is enabled while a node is old", &mut cluster, |cluster| {
        // Only a new leader of the meta group negotiates, every two seconds.
        cluster.transfer_meta_leadership(&[&first, others[0]])?;
        std::thread::sleep(std::time::Duration::from_secs(6));
        for node in [&first, others[0]] {
            for (name, is_enabled) in cluster.features(node)? {
                ensure!(is_enabled != new_features.contains(&name), "{node} has {name} enabled: {is_enabled}");
            }
        }
        Ok(())
    })?;
    load.phase("the last node is upgraded", &mut cluster, |cluster| cluster.replace_node(others[1], &current))?;
    load.phase("features are enabled", &mut cluster, |cluster| cluster.until_features_are_enabled())?;

    load.phase("this build serves", &mut cluster, |cluster| {
        expected.check_records(cluster)?;
        expected.rewrite_probes(cluster)
    })?;
    // A release with leases has configured them for its new cluster.
    for node in NODES.into_iter().filter(|_| !released_features.contains_key("leases")) {
        let is_unused = |line: &str| line == r#"thermocline_read_confirmations_total{by="lease"} 0"#;
        ensure!(cluster.metrics(node)?.lines().any(is_unused), "{node} uses leases that were not configured");
    }
    load.check_replicas(&cluster)?;
    load.finish(&cluster)?;
    cluster.on_both_replicas(|| expected.check_records(&cluster))?;

    // A node is rolled back after the upgrade. This runs without the load, because it can end in a refusal.
    let witness = cluster.shard_of(right)?.witness()?.to_owned();
    let names_a_feature = |text: &str| new_features.iter().any(|name| text.contains(name));
    if new_features.is_empty() {
        cluster.replace_node(&witness, &released)?;
        cluster.exchange(right)?;
        cluster.on_both_replicas(|| expected.check_records(&cluster))?;
        cluster.finish()?;
    } else {
        let node = cluster.site.node(&witness);
        cluster.finish()?;
        let (_, refused) = Node::refusal(&released, &node, &[])?;
        // A release that predates the negotiation stops at the format of the Raft log.
        let has_reason =
            if released_features.is_empty() { refused.contains("format version 2") } else { names_a_feature(&refused) };
        ensure!(has_reason, "an old node did not name what it lacks: {refused}");
    }
    Ok(fs::remove_dir_all(directory)?)
}
