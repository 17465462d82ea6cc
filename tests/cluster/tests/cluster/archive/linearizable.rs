//! Clients read and write keys whose values move to the archive and back all the time.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use thermocline_harness::Cluster;
use thermocline_histories::{Checker, Keys, Part, Plan, Verdict, record_until};
use thermocline_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{all_is_shipped, archivers, spec, values};
use crate::watch::writers::{crash, reshape, rounds};

const CLIENTS: usize = 6;
const HOUR: Duration = Duration::from_hours(1);

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn histories_stay_linearizable_while_ranges_are_archived() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    all_is_shipped(&cluster).await?;
    let clients = futures::future::try_join_all((0..CLIENTS).map(|_| cluster.client())).await?;
    let keys = Keys { prefixes: ["a/", "k/", "t/"].map(str::to_owned).into(), each: 24, lifetime: HOUR };
    let plan =
        Plan { seed: 1, length: HOUR, keys, pause: Duration::from_millis(80), patience: Duration::from_secs(60) };
    let (stop, part) = (Arc::<AtomicBool>::default(), Part { start: Instant::now(), first_client: 0 });
    let stopped = Arc::clone(&stop);
    let recording = tokio::spawn(async move { record_until(clients, &plan, part, stopped).await });
    let mut archiving = JoinSet::<()>::new();
    for mut node in archivers(&cluster)? {
        archiving.spawn(async move {
            loop {
                // The faults fail some calls. The counts below show that enough succeed.
                let _ = node.archive_range(v1::ArchiveRangeRequest::default()).await;
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
    for _ in 0..rounds() {
        crash(&cluster, &[&cluster.shard_of("k")?.leader])?;
        reshape(&cluster)?;
    }
    let moved = thermocline_harness::until("values have moved in both directions", || {
        let moved = [values(&cluster, "archived")?, values(&cluster, "fetched")?, values(&cluster, "recalled")?];
        ensure!(moved.iter().all(|count| *count >= 100), "{moved:?}");
        Ok(moved)
    })?;
    stop.store(true, Ordering::Relaxed);
    let (history, file) = (recording.await??, cluster.directory().join("history.jsonl"));
    archiving.shutdown().await;

    history.write(&file)?;
    assert_eq!(history.halves(), []);
    let verdict = Checker::build(Path::new(env!("CARGO_TARGET_TMPDIR")))?.judge(&file)?;
    println!("{verdict:?}: {} scans; archived, fetched and recalled: {moved:?}", history.scans());
    assert!(matches!(verdict, Verdict::Linearizable { .. }) && history.scans() > 0);
    cluster.finish()
}
