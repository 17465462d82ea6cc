//! A continuous backup restores the time before an accident, and outlasts outages and gaps.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use thermocline_harness::{Bank, Cluster, NODES, S3, Spec, until};

const MAX_LOSS: Duration = Duration::from_secs(10);
/// More than the 256 MiB that a node retains.
const OVERFLOW_MIB: usize = 280;

async fn start() -> Result<(S3, Cluster, Bank)> {
    let s3 = S3::start()?;
    let cluster = Cluster::start(s3.configure(Spec::default().paused().redis()))?;
    let bank = Bank::start(&cluster).await?;
    cluster.apply_manifests(&s3.secret())?;
    let spec = json!({
        "schedule": "0 0 29 2 *", "continuous": true, "destination": s3.destination(), "retention": {"keepLast": 1},
    });
    cluster.apply("BackupSchedule", "always", spec)?;
    restorable_from(&cluster, Timestamp::now())?;
    Ok((s3, cluster, bank))
}

fn status(cluster: &Cluster) -> Result<Value> {
    Ok(cluster.run(&["get", "tcbs", "always"])?["status"].clone())
}

/// Waits for the first time from `time` on that is in a window. On an overloaded machine, cuts can be too far apart for one window.
pub(crate) fn restorable_from(cluster: &Cluster, time: Timestamp) -> Result<Timestamp> {
    until("the window has advanced", || {
        let status = status(cluster)?;
        let parse = |time: &Value| time.as_str()?.parse::<Timestamp>().ok();
        let windows = status["windows"].as_array().into_iter().flatten();
        let starts =
            windows.filter(|window| parse(&window["to"]) >= Some(time)).filter_map(|window| parse(&window["from"]));
        let start = starts.min().with_context(|| format!("no window reaches {time}: {status}"))?;
        Ok(start.max(time))
    })
}

fn wait_for_stall(cluster: &Cluster) -> Result<()> {
    until("the outage is reported", || {
        let status = status(cluster)?.to_string();
        ensure!(status.contains("ShippingStalled") && status.contains(S3::URL), "{status}");
        Ok(())
    })
}

fn command<T: redis::FromRedisValue>(cluster: &Cluster, words: &[&str]) -> Result<T> {
    let mut connection = cluster.connect(NODES[0])?;
    Ok(redis::cmd(words[0]).arg(&words[1..]).query(&mut connection)?)
}

/// Waits for a new window, checks that the gap before it was reported, and returns a time in it.
fn after_gap(cluster: &Cluster) -> Result<Timestamp> {
    let time = restorable_from(cluster, Timestamp::now() + MAX_LOSS)?;
    let described = cluster.run(&["describe", "tcbs", "always"])?.to_string();
    ensure!(described.contains("lastGapTime") && described.contains("ChangeGap"), "{described}");
    Ok(time)
}

async fn overwrite(cluster: &Cluster, mebibytes: usize) -> Result<()> {
    let client = cluster.client().await?;
    for _ in 0..mebibytes {
        client.put("filler", vec![7_u8; 1 << 20]).await?;
    }
    Ok(())
}

async fn stop(bank: Bank) -> Result<()> {
    let report = bank.stop().await;
    ensure!(report.transfers > 0 && report.failures.is_empty(), "{report:#?}");
    Ok(())
}

async fn restore(cluster: &Cluster, time: Timestamp) -> Result<()> {
    cluster.run(&["restore", S3::URL, "--at", &time.to_string(), "--replace", "--yes"])?;
    let total = Bank::total(&cluster.client().await?, Bank::PREFIX).await?;
    ensure!(total == Bank::TOTAL, "the total at {time} is {total}");
    Ok(())
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_time_before_a_flushall_is_consistent_and_has_the_writes_of_an_s3_outage() -> Result<()> {
    let (s3, cluster, bank) = start().await?;
    s3.set_outage(true);
    command::<()>(&cluster, &["RPUSH", "list", "a", "b"])?;
    let written = Timestamp::now();
    wait_for_stall(&cluster)?;
    s3.set_outage(false);
    let before = restorable_from(&cluster, written + MAX_LOSS)?;
    stop(bank).await?;
    command::<()>(&cluster, &["FLUSHALL"])?;
    command::<()>(&cluster, &["SET", "later", "1"])?;
    restorable_from(&cluster, Timestamp::now())?;
    let status = status(&cluster)?;
    ensure!(status["lastGapTime"].is_null(), "{status}");

    cluster.run(&["verify", S3::URL])?;
    restore(&cluster, before).await?;
    assert_eq!(command::<Vec<String>>(&cluster, &["LRANGE", "list", "0", "-1"])?, ["a", "b"]);
    assert_eq!(command::<u64>(&cluster, &["EXISTS", "later"])?, 0);
    cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn shipping_resumes_after_a_crash_of_the_supervisor_and_a_restore_keeps_the_window() -> Result<()> {
    let (_s3, cluster, bank) = start().await?;
    let first_base = status(&cluster)?["lastSuccessfulTime"].clone();
    cluster.kill_supervisor()?;
    command::<()>(&cluster, &["SET", "unsupervised", "1"])?;
    // The nodes then have that write only in their spools.
    overwrite(&cluster, 8).await?;
    cluster.up()?;
    cluster.split(&Bank::key(5))?;
    cluster.move_shard(&Bank::key(0))?;
    let early = restorable_from(&cluster, Timestamp::now() + MAX_LOSS)?;
    stop(bank).await?;
    let resumed = status(&cluster)?;
    ensure!(resumed["lastGapTime"].is_null() && resumed["lastSuccessfulTime"] == first_base, "{resumed}");

    // The records that a restore loads are not among the changes.
    cluster.run(&["restore", S3::URL, "--prefix", Bank::PREFIX, "--as", "copy/"])?;
    let late = after_gap(&cluster)?;
    restore(&cluster, early).await?;
    assert_eq!(command::<u64>(&cluster, &["GET", "unsupervised"])?, 1);
    restore(&cluster, late).await?;
    assert_eq!(Bank::total(&cluster.client().await?, "copy/").await?, Bank::TOTAL);
    cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn an_outage_that_overflows_the_nodes_blocks_no_writer_and_starts_a_new_base_backup() -> Result<()> {
    let (s3, cluster, bank) = start().await?;
    let early = restorable_from(&cluster, Timestamp::now())?;
    s3.set_outage(true);
    wait_for_stall(&cluster)?;
    tokio::time::sleep(MAX_LOSS).await;
    command::<()>(&cluster, &["SET", "dropped", "1"])?;
    overwrite(&cluster, OVERFLOW_MIB).await?;
    let in_gap = Timestamp::now().to_string();
    s3.set_outage(false);
    let late = after_gap(&cluster)?;
    stop(bank).await?;

    let refused = cluster.thermoctl(&["restore", S3::URL, "--at", &in_gap, "--replace", "--yes"]).output()?;
    ensure!(!refused.status.success() && format!("{refused:?}").contains("outside the windows"), "{refused:?}");
    cluster.run(&["verify", S3::URL])?;
    for (time, expected) in [(early, 0), (late, 1)] {
        restore(&cluster, time).await?;
        assert_eq!(command::<u64>(&cluster, &["EXISTS", "dropped"])?, expected, "at {time}");
    }
    cluster.finish()
}
