//! The data that the release writes: groups of keys, each with its own history of writes, deletes and tier moves.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, Programs, Site, Spec, stdout_of};

use crate::Expected;
use crate::expected::{Bytes, Probe, Record, entries, scan};
use Step::{Delete, Keep, Put};

/// The first bytes of the keys of each shard. Every shard has every group.
pub const PREFIXES: [&str; 3] = ["a", "k", "t"];
const TEXT_KEYS: usize = 12;
/// Larger than a block and than a chunk of a scan.
const LARGE_VALUE: usize = 1 << 20;
/// The groups with a large value, in the first shard.
const LARGE_IN: [&str; 2] = ["cold", "log"];
const LONGEST_KEY: usize = 4096;

/// The stages of writing, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Its writes move to the slowest tier.
    Cold,
    /// Its writes move to the middle tier.
    Warm,
    /// Its writes stay in the fastest tier. The fixture has them in SST files.
    Hot,
    /// The fixture has its writes in the engine's WAL.
    Wal,
    /// The fixture has its writes in the Raft log alone.
    Log,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Keep,
    Put,
    Delete,
}

/// A name, the step in each [`Stage`], and the entries that each key has in the end.
type Group = (&'static str, [Step; 5], &'static [&'static str]);

const GROUPS: [Group; 14] = [
    ("cold", [Put, Keep, Keep, Keep, Keep], &["cold value"]),
    ("warm", [Keep, Put, Keep, Keep, Keep], &["warm value"]),
    ("hot", [Keep, Keep, Put, Keep, Keep], &["hot value"]),
    // The slowest tier stores no tombstone records: a move there turns a tombstone into a RocksDB delete.
    ("cold-deleted", [Delete, Keep, Keep, Keep, Keep], &[]),
    ("warm-over-cold", [Put, Put, Keep, Keep, Keep], &["warm value", "cold value"]),
    ("warm-deleted", [Put, Delete, Keep, Keep, Keep], &["warm tombstone", "cold value"]),
    ("hot-over-both", [Put, Put, Put, Keep, Keep], &["hot value", "warm value", "cold value"]),
    ("hot-deleted", [Put, Put, Delete, Keep, Keep], &["hot tombstone", "warm value", "cold value"]),
    ("hot-recreated", [Put, Delete, Put, Keep, Keep], &["hot value", "warm tombstone", "cold value"]),
    ("wal-over-cold", [Put, Keep, Keep, Put, Keep], &["hot value", "cold value"]),
    ("wal-deleted", [Keep, Put, Keep, Delete, Keep], &["hot tombstone", "warm value"]),
    ("log", [Keep, Keep, Keep, Keep, Put], &["hot value"]),
    ("log-over-cold", [Put, Keep, Keep, Keep, Put], &["hot value", "cold value"]),
    ("log-deleted", [Put, Keep, Keep, Keep, Delete], &["hot tombstone", "cold value"]),
];

/// Starts an empty cluster of a release. Its planner is paused, with only the fields that every release knows.
pub fn create_cluster(site: Site, released: &Programs) -> Result<Cluster> {
    let spec = if released.has_redis()? { Spec::default().redis() } else { Spec::default() };
    spec.policy(json!({"mode": "Paused", "tiering": "Auto"})).write(&site)?;
    Cluster::open(site, released)
}

/// Splits a new cluster into three shards with data replicas on all nodes, and writes the whole data set.
pub fn load(cluster: &Cluster) -> Result<Expected> {
    let mut writer = Writer::start(cluster)?;
    for stage in [Stage::Cold, Stage::Warm, Stage::Hot, Stage::Wal, Stage::Log] {
        writer.write(cluster, stage)?;
    }
    writer.finish(cluster)
}

/// Writes the data set stage by stage.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    /// The last value of each key; `None` after a delete.
    written: BTreeMap<Bytes, Option<Bytes>>,
}

impl Writer {
    /// Splits a new cluster into three shards with data replicas on all nodes.
    pub(crate) fn start(cluster: &Cluster) -> Result<Self> {
        PREFIXES[1..].iter().try_for_each(|prefix| cluster.split(prefix))?;
        cluster.exchange(PREFIXES[2])?;
        Ok(Self::default())
    }

    pub(crate) fn write(&mut self, cluster: &Cluster, stage: Stage) -> Result<()> {
        let with = |step| GROUPS.iter().filter(move |group| group.1[stage as usize] == step).map(|group| group.0);
        let (puts, deletes): (Vec<_>, Vec<_>) = (with(Put).collect(), with(Delete).collect());
        if stage == Stage::Cold {
            // No earlier stage has written the records that this one deletes.
            self.put(cluster, stage, &deletes)?;
            move_to(cluster, "cold", &deletes)?;
        }
        self.put(cluster, stage, &puts)?;
        self.delete(cluster, &deletes)?;
        match stage {
            Stage::Cold => move_to(cluster, "cold", &[puts, deletes].concat()),
            Stage::Warm => move_to(cluster, "warm", &[puts, deletes].concat()),
            Stage::Hot | Stage::Wal | Stage::Log => Ok(()),
        }
    }

    /// Checks that the cluster serves what was written, and adds the versions that it assigned.
    pub(crate) fn finish(self, cluster: &Cluster) -> Result<Expected> {
        let mut found = scan(cluster)?;
        let mut expected = Expected::default();
        for (key, value) in self.written {
            let record: Option<Record> = found.remove(&key);
            ensure!(record.as_ref().map(|record| &record.value) == value.as_ref(), "{key:?} has {record:?}");
            expected.records.insert(key, record);
        }
        ensure!(found.is_empty(), "a scan returned unexpected records: {found:?}");
        // One probe for each group keeps the tests short. The shards take turns.
        let probes = GROUPS.iter().zip(PREFIXES.iter().cycle()).map(|(group, prefix)| probe(prefix, group));
        expected.probes = probes.collect();
        Ok(expected)
    }

    fn put(&mut self, cluster: &Cluster, stage: Stage, groups: &[&str]) -> Result<()> {
        let mut lines = String::new();
        for key in keys(groups) {
            let value = value(&key, stage);
            lines += &format!("{}\n", json!({"keyBase64": key, "valueBase64": value}));
            self.written.insert(key, Some(value));
        }
        let file = cluster.site.directory.join("import.jsonl");
        fs::write(&file, lines)?;
        stdout_of(cluster.thermoctl(&["import"]).arg(file)).map(drop)
    }

    fn delete(&mut self, cluster: &Cluster, groups: &[&str]) -> Result<()> {
        let keys = keys(groups);
        stdout_of(cluster.thermoctl(&["del", "--base64"]).args(keys.iter().map(Bytes::base64)))?;
        self.written.extend(keys.into_iter().map(|key| (key, None)));
        Ok(())
    }
}

/// Checks that the leaders store every group of every shard in the intended tiers, shadowed entries included.
pub(crate) fn check_entries(cluster: &Cluster) -> Result<()> {
    for probe in PREFIXES.iter().flat_map(|prefix| GROUPS.iter().map(|group| probe(prefix, group))) {
        let found = entries(cluster, &probe.key)?;
        ensure!(found == probe.entries, "{probe:?} has the entries {found:?}");
    }
    Ok(())
}

/// Text that the values of a stage contain, and nothing else does.
pub(crate) fn marker(stage: Stage) -> String {
    format!("<stage {stage:?}>")
}

fn move_to(cluster: &Cluster, tier: &str, groups: &[&str]) -> Result<()> {
    // A tier move is local to a node, so every replica must have the writes first.
    cluster.shards_within(0)?;
    for prefix in PREFIXES.iter().flat_map(|prefix| groups.iter().map(|group| group_prefix(prefix, group))) {
        cluster.run(&["move", "--prefix", &prefix, "--to", tier]).context("cannot move a group")?;
    }
    Ok(())
}

fn group_prefix(prefix: &str, group: &str) -> String {
    format!("{prefix}/data/{group}/")
}

fn probe(prefix: &str, (group, _, entries): &Group) -> Probe {
    let key = Bytes(format!("{}00", group_prefix(prefix, group)).into_bytes());
    Probe { key, entries: entries.iter().map(ToString::to_string).collect() }
}

fn keys(groups: &[&str]) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for (prefix, group) in PREFIXES.iter().flat_map(|prefix| groups.iter().map(move |group| (prefix, group))) {
        let start = group_prefix(prefix, group).into_bytes();
        let mut ends: Vec<Vec<u8>> = (0..TEXT_KEYS).map(|number| format!("{number:02}").into_bytes()).collect();
        ends.extend([b"\x00".to_vec(), b"\xff\x00\x80\xfe".to_vec(), b"empty".to_vec()]);
        if *prefix == PREFIXES[0] && LARGE_IN.contains(group) {
            ends.extend([b"large".to_vec(), vec![b'x'; LONGEST_KEY - start.len()]]);
        }
        keys.extend(ends.into_iter().map(|end| Bytes([start.clone(), end].concat())));
    }
    keys
}

/// Differs for each key and stage, except that empty values are equal. It compresses well, which keeps the fixture small.
fn value(key: &Bytes, stage: Stage) -> Bytes {
    let line = [marker(stage).as_bytes(), &key.0, b"\n"].concat();
    Bytes(match &key.0 {
        key if key.ends_with(b"/empty") => Vec::new(),
        key if key.ends_with(b"/large") => line.into_iter().cycle().take(LARGE_VALUE).collect(),
        _ => line,
    })
}
