//! The mobile store of a fixture.

use anyhow::{Result, ensure};
use thermocline_harness::{Cluster, NODES};
use thermocline_mobile::{Credentials, Lookup, Options, Outcome, Remote, Store};

use super::recorder::EXPIRED_SINCE;
use crate::contents::{UNMODELLED, now_ms};

pub(super) const FILE: &str = "mobile.db";
/// Less than the value of `evicted`.
const MAX_BYTES: u64 = 2000;

fn large_value() -> Vec<u8> {
    vec![7; 3000]
}

fn open(cluster: &Cluster) -> Result<Store> {
    Ok(Store::open(cluster.directory().join(FILE), UNMODELLED, Options::default().with_max_bytes(MAX_BYTES))?)
}

fn remote(cluster: &Cluster) -> Result<Remote> {
    let endpoints = NODES.iter().map(|node| Ok(cluster.kv(node)?.to_string())).collect::<Result<Vec<_>>>()?;
    Ok(Remote::new(endpoints, &Credentials::default())?)
}

/// Writes synced, expiring and evicted values, a logged conflict, and a queue. Returns the device's id.
pub(super) fn record(cluster: &Cluster) -> Result<String> {
    let (remote, other) = (remote(cluster)?, Store::open(":memory:", UNMODELLED, Options::default())?);
    for key in ["conflict", "deleted", "edited", "expired", "expiring", "synced"] {
        other.put(key, "other")?;
    }
    other.put("evicted", large_value())?;
    other.sync(&remote)?;
    for (key, at) in [("expired", EXPIRED_SINCE.0), ("expiring", "2999-01-01T00:00:00Z")] {
        cluster.run(&["expire", &format!("{UNMODELLED}{key}"), "--at", at])?;
    }

    let device = open(cluster)?;
    device.put("conflict", "device")?;
    device.put("pushed", "device")?;
    device.sync(&remote)?;
    // The large value has displaced others before it was evicted itself.
    for key in ["conflict", "deleted", "edited", "expired", "expiring", "pushed", "synced"] {
        device.fetch(key, &remote)?;
    }
    device.put("queued", "offline")?;
    device.put("edited", "offline")?;
    device.delete("deleted")?;
    Ok(device.device_id().to_owned())
}

/// The store has all that [`record`] wrote, and sends its queue.
pub(super) fn check(cluster: &Cluster, device_id: &str) -> Result<()> {
    let (remote, device) = (remote(cluster)?, open(cluster)?);
    ensure!(device.device_id() == device_id, "the device has the id {}", device.device_id());
    let mut values = vec![
        ("conflict", "other"),
        ("edited", "offline"),
        ("expiring", "other"),
        ("pushed", "device"),
        ("queued", "offline"),
        ("synced", "other"),
    ];
    values.extend((now_ms() < EXPIRED_SINCE.1).then_some(("expired", "other")));
    let has_everything = |store: &Store, evicted: Lookup| {
        let mut expected: Vec<_> =
            values.iter().map(|&(key, value)| (key.into(), Lookup::Value(value.into()))).collect();
        expected.push((b"evicted".to_vec(), evicted));
        expected.sort_by(|one, other| one.0.cmp(&other.0));
        let found = store.scan("", None, 100)?;
        ensure!(found == expected, "it has {found:?}, not {expected:?}");
        Ok(())
    };
    has_everything(&device, Lookup::Evicted)?;
    let conflicts =
        device.conflicts()?.into_iter().map(|logged| (logged.key, logged.outcome, logged.local, logged.server));
    let conflicts: Vec<_> = conflicts.collect();
    let logged = (b"conflict".to_vec(), Outcome::ServerWon, Some(b"device".to_vec()), Some(b"other".to_vec()));
    ensure!(conflicts == [logged], "its conflicts are {conflicts:?}");

    let report = device.sync(&remote)?;
    ensure!((report.pushed, report.conflicts, report.queued) == (3, 0, 0), "{report:?}");
    ensure!(device.fetch("evicted", &remote)? == Some(large_value()), "the evicted value is wrong");
    let other = Store::open(":memory:", UNMODELLED, Options::default())?;
    other.sync(&remote)?;
    has_everything(&other, Lookup::Value(large_value()))
}
