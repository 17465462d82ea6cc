//! Log devices are under their reserves. Each node has its root directory on a tmpfs, in a mount namespace of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use thermocline_client::ScanOptions;
use thermocline_harness::{Cluster, NODES, eventually, until};

use super::{KEYS, change_leaders, leaders, redis, spec, start, until_condition, until_read, until_written};

/// The working directory keeps the covered files in reach.
const ON_TMPFS: &str = r#"export ROOT="${2%/*}/root"
exec unshare --map-root-user --mount sh -ec \
    'cd "$ROOT"; mount -t tmpfs -o size=192m log "$ROOT"; cp -a . "$ROOT"; cd /; exec "$@"' sh "$NODE" "$@""#;
const FREE_BYTES: u64 = 40 << 20;
const TTL: Duration = Duration::from_secs(6);

/// Fills a node's device, and returns the file that does.
fn fill(cluster: &Cluster, node: &str) -> Result<PathBuf> {
    let root = format!("/proc/{}/root{}/root", cluster.pid(node)?, cluster.node_directory(node).display());
    let output = String::from_utf8(Command::new("stat").args(["-f", "-c", "%T %a %S", &root]).output()?.stdout)?;
    let free = output.trim().strip_prefix("tmpfs ").and_then(|free| free.split_once(' '));
    let (blocks, block_bytes) = free.with_context(|| format!("{root} is on {output}"))?;
    let bytes = blocks.parse::<u64>()? * block_bytes.parse::<u64>()? - FREE_BYTES;
    let filler = Path::new(&root).join("filler");
    ensure!(Command::new("fallocate").args(["-l", &bytes.to_string()]).arg(&filler).status()?.success());
    Ok(filler)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn reads_and_backups_go_on_across_an_expiry_and_a_leader_change() -> Result<()> {
    let cluster = start(spec()).await?;
    cluster.relaunch(ON_TMPFS)?;
    let expiring = KEYS.map(|key| format!("{key}/expiring"));
    for key in &expiring {
        redis::<()>(&cluster, NODES[0], &["SET", key, "1", "EX", &TTL.as_secs().to_string()])?;
    }
    let fillers = NODES.into_iter().map(|node| fill(&cluster, node)).collect::<Result<Vec<_>>>()?;
    for node in NODES {
        until_condition(&cluster, "Degraded", "True", &format!("{node}: the device of"))?;
    }
    tokio::time::sleep(TTL).await;
    let check_expired = |key: &str| {
        NODES.into_iter().try_for_each(|node| {
            let value: Option<String> = until("an expired key is read", || redis(&cluster, node, &["GET", key]))?;
            ensure!(value.is_none(), "{key} has not expired");
            Ok(())
        })
    };

    check_expired(&expiring[0])?;
    change_leaders(&cluster).await?;
    until_read(&cluster, &NODES)?;
    check_expired(&expiring[1])?;
    let records: Vec<_> = cluster.client().await?.scan(ScanOptions::default()).into_stream().try_collect().await?;
    assert_eq!(records.len(), KEYS.len());
    let url = format!("file://{}", cluster.directory().join("backups").display());
    cluster.run(&["backup", &url, "--name", "full"])?;
    cluster.run(&["backup", &url, "--name", "full", "--verify"])?;
    let refusal = redis::<()>(&cluster, NODES[0], &["SET", "a", "refused"]).unwrap_err();
    assert!(format!("{refusal:#}").contains("reserve"), "{refusal:#}");

    fillers.iter().try_for_each(fs::remove_file)?;
    until_written(&cluster, &NODES)?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn expired_keys_are_read_while_only_the_leader_has_room() -> Result<()> {
    let cluster = start(spec()).await?;
    cluster.relaunch(ON_TMPFS)?;
    until_written(&cluster, &NODES)?;
    let (leader, _) = eventually("a shard has a leader", async || {
        leaders(&cluster).await?.into_iter().max_by_key(|(_, status)| status.shard).context("no replica leads")
    })
    .await?;
    for key in KEYS {
        redis::<()>(&cluster, leader, &["EXPIRE", key, &TTL.as_secs().to_string()])?;
    }
    let followers = NODES.into_iter().filter(|node| *node != leader);
    let fillers = followers.map(|node| fill(&cluster, node)).collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(TTL + Duration::from_secs(1)).await;
    for key in KEYS {
        let value: Option<String> = until("an expired key is read", || redis(&cluster, leader, &["GET", key]))?;
        assert_eq!(value, None);
        let refusal = redis::<()>(&cluster, leader, &["SET", key, "refused"]).unwrap_err();
        assert!(format!("{refusal:#}").contains("reserve"), "{refusal:#}");
    }

    fillers.iter().try_for_each(fs::remove_file)?;
    until_written(&cluster, &NODES)?;
    cluster.finish()
}
