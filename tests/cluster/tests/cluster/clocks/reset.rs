//! Shards whose clock is in the future, and `thermoctl clocks reset`.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use thermocline_client::{Batch, Expiry, KeyRange};
use thermocline_harness::{Cluster, Spec, until};

use super::{
    Clocks, DAY, HOUR, NODES, YEAR, await_reply, await_state, check_new_expiries, count, fill, redis, restart, tomorrow,
};

fn await_replicas_ahead(cluster: &Cluster, expected: f64) -> Result<()> {
    until("the replicas in the future are counted", || {
        let ahead = cluster.total("thermocline_replicas_clock_ahead")?;
        ensure!(ahead == expected, "{ahead} replicas");
        Ok(())
    })
}

/// The sums of the deleted, shifted and kept records.
fn totals(report: &Value) -> [u64; 3] {
    let shards = || report["shards"].as_array().into_iter().flatten();
    ["deleted", "shifted", "kept"].map(|field| shards().filter_map(|shard| shard["records"][field].as_u64()).sum())
}

/// The `DUMP` payload of Valkey 9 for a hash with one field that has this deadline.
fn hash_payload(at_ms: u64) -> Vec<u8> {
    thermocline_structures::rdb::seal([&b"\x16\x01\x01f\x01v"[..], &at_ms.to_le_bytes()].concat(), 80).into()
}

/// Leaves two shards a year ahead, checks what they refuse, and resets them.
async fn future_and_reset() -> Result<(Clocks, Cluster)> {
    for _ in 0..3 {
        if let Some(reset) = try_future_and_reset().await? {
            return Ok(reset);
        }
    }
    bail!("the sweeper deleted the expired records before the reset, in three of three attempts")
}

/// `None` if the sweeper deleted an expired record before the reset could, as a new leader's does.
async fn try_future_and_reset() -> Result<Option<(Clocks, Cluster)>> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), YEAR)?;
    let (client, node) = (cluster.client().await?, NODES[0]);
    cluster.split("m")?;
    // Among so many records, the sweeper leaves the expired ones for hours.
    fill(&client, "k/", 3000, Expiry::Never).await?;
    await_reply(&cluster, node, &format!("HSET hash f v; EXPIRE hash {DAY}"), "1")?;
    // The first hash starts the shard's clock, and with it a sweep. A field written during that would be swept a second after its deadline.
    until("the first sweep has counted the records", || {
        let scanned = cluster.total("thermocline_sweep_scanned_records_total")?;
        ensure!(scanned >= 3000.0, "{scanned} records");
        Ok(())
    })?;
    for command in ["SET k/1500/gone v EX 3", "SET k/2500/gone v EX 3", "SET session v EX 3600"] {
        await_reply(&cluster, node, command, "OK")?;
    }
    let large = "x".repeat(9000);
    for (key, value) in [("k/1500/small", "v"), ("k/1500/large", large.as_str())] {
        let script =
            format!("HSET {key} kept {value}; HSETEX {key} EX 3600 FIELDS 1 hour v; HSETEX {key} EX 3 FIELDS 1 gone v");
        await_reply(&cluster, node, &script, "1")?;
    }
    await_reply(&cluster, node, "HEXISTS k/1500/large gone", "0")?;
    await_reply(&cluster, node, &format!("SET licence v EX {YEAR}"), "OK")?;
    await_reply(&cluster, node, "EXISTS k/1500/gone k/2500/gone", "0")?;

    NODES.iter().try_for_each(|node| clocks.set(node, 0))?;
    let tomorrow = tomorrow()?;
    let payload = hash_payload(tomorrow * 1000);
    let check_refusals = async || {
        for command in [
            format!("SET k/0000 w EXAT {tomorrow}"),
            format!("EXPIREAT k/0000 {tomorrow}"),
            format!("HEXPIREAT hash {tomorrow} FIELDS 1 f"),
        ] {
            let reply = redis(&cluster, node, &command)?;
            ensure!(reply.starts_with("ERR") && reply.contains("thermoctl clocks reset"), "{command}: {reply}");
        }
        let mut connection = cluster.connect(node)?;
        let restored = redis::cmd("RESTORE").arg(("restored", 0, &payload)).exec(&mut connection);
        ensure!(restored.as_ref().is_err_and(|error| error.to_string().contains("clocks reset")), "{restored:?}");
        let expiry = Expiry::At(UNIX_EPOCH + Duration::from_secs(tomorrow));
        for batch in [Batch::new().put("k/0000", "w"), Batch::new().put("k/0000", "w").put("z", "w")] {
            let error = client.write_expiring(batch, expiry).await.unwrap_err().to_string();
            ensure!(error.contains("in the future"), "{error}");
        }
        // The node that runs a block across shards goes by their clocks.
        await_reply(&cluster, node, "MULTI; HEXISTS k/1500/small gone; EXISTS z; EXEC", "0 0")?;
        await_reply(&cluster, node, "GET k/0000", "v")
    };
    check_refusals().await?;
    await_replicas_ahead(&cluster, 4.0)?;
    check_refusals().await?;
    let merge = format!("{:#}", cluster.merge("m").unwrap_err());
    assert!(merge.contains("a merge would expire records"), "{merge}");

    let reset = |more: &[&str]| until("the nodes agree", || cluster.run(&[&["clocks", "reset"], more].concat()));
    let plan = reset(&[])?;
    check_refusals().await?;
    let done = reset(&["--shift-ttls-up-to", "2d", "--yes"])?;
    if cluster.total("thermocline_sweep_expired_records_total")? > 0.0 {
        return cluster.finish().map(|()| None);
    }
    assert_eq!((totals(&plan), &plan["reset"]), ([2, 0, 5], &json!(false)), "{plan:#}");
    assert_eq!((totals(&done), &done["reset"]), ([2, 4, 1], &json!(true)), "{done:#}");
    await_replicas_ahead(&cluster, 0.0)?;
    assert_eq!(reset(&["--yes"])?["shards"], json!([]));
    for (key, ttl) in [("session", 3600), ("hash", DAY), ("licence", 2 * YEAR)] {
        let left: i64 = redis(&cluster, node, &format!("TTL {key}"))?.parse()?;
        assert!(left.abs_diff(ttl) < 600, "{key} has {left} s left");
    }
    for key in ["k/1500/small", "k/1500/large"] {
        let left: i64 = redis(&cluster, node, &format!("HTTL {key} FIELDS 1 hour"))?.parse()?;
        assert!(left.abs_diff(3600) < 600, "a field of {key} has {left} s left");
        assert_eq!(redis(&cluster, node, &format!("HTTL {key} FIELDS 2 kept gone"))?, "-1 -2");
    }
    assert_eq!(redis(&cluster, node, "HGET hash f")?, "v");
    await_reply(&cluster, node, "EXISTS k/1500/gone k/2500/gone", "0")?;
    check_new_expiries(&cluster, node)?;
    Ok(Some((clocks, cluster)))
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_in_the_future_loses_no_write_and_a_reset_brings_it_back() -> Result<()> {
    let (_clocks, cluster) = future_and_reset().await?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn expired_records_stay_gone_through_merges_splits_snapshots_and_restarts() -> Result<()> {
    let (_clocks, cluster) = future_and_reset().await?;
    let (client, node) = (cluster.client().await?, NODES[0]);
    cluster.merge("m")?;
    cluster.split("k/2000")?;
    cluster.move_shard("k/1500")?;
    cluster.move_leader("k/1500")?;
    restart(&cluster, &NODES)?;
    await_reply(&cluster, node, "EXISTS k/1500/gone k/2500/gone", "0")?;
    assert_eq!(count(&client).await?, 3005);
    check_new_expiries(&cluster, node)?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_step_of_all_clocks_counts_after_a_minute_and_a_restore_waits_for_the_reset() -> Result<()> {
    let (clocks, cluster) = Clocks::start(Spec::default().paused(), 0)?;
    let client = cluster.client().await?;
    fill(&client, "k/", 100, HOUR).await?;
    let repository = cluster.repository();
    cluster.run(&["backup", &repository])?;
    NODES.iter().try_for_each(|node| clocks.set(node, YEAR))?;
    await_state(&cluster, NODES[0], "in_doubt")?;
    assert_eq!(count(&client).await?, 100);
    await_reply(&cluster, NODES[0], "EXISTS k/0000", "0")?;

    NODES.iter().try_for_each(|node| clocks.set(node, 0))?;
    await_replicas_ahead(&cluster, 2.0)?;
    client.delete_range(&KeyRange::all()).await?;
    let refusal = format!("{:#}", cluster.run(&["restore", &repository]).unwrap_err());
    assert!(refusal.contains("restored records would expire"), "{refusal}");
    until("the nodes agree", || cluster.run(&["clocks", "reset", "--yes"]))?;
    cluster.run(&["restore", &repository])?;
    assert_eq!(count(&client).await?, 100);
    cluster.finish()
}
