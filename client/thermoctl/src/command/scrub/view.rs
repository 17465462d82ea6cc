//! The report of `scrub`.

use std::collections::BTreeMap;

use serde::Serialize;
use thermocline_client::NodeEndpoint;
use thermocline_proto::v1::{DamagedFile, LostRange, ReplicaCondition, ReplicaScrub};

use super::{Scrubbed, losses};
use crate::{
    answers::Coverage,
    output::{Printer, TextField, bound, bytes},
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ScrubView {
    pub(super) damage_remains: bool,
    nodes: Vec<NodeView>,
    #[serde(flatten)]
    pub(super) coverage: Coverage,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeView {
    node: String,
    verified_files: u64,
    verified_bytes: u64,
    /// The files that were found during this command, and all that remain damaged.
    damaged_files: Vec<FileView>,
    shards: Vec<ShardView>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct FileView {
    path: String,
    tier: String,
    found: String,
    /// The ranges that the node had to take from other replicas.
    ranges: Vec<RangeView>,
    #[serde(skip_serializing_if = "String::is_empty")]
    remains: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ShardView {
    shard: u64,
    state: State,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    lost_ranges: Vec<RangeView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Intact,
    Rebuilt,
    Rebuilding,
    Damaged,
}

#[derive(Debug, Serialize)]
struct RangeView {
    start: TextField,
    end: TextField,
    #[serde(skip)]
    lost: LostRange,
}

impl RangeView {
    fn of(lost: LostRange) -> Self {
        Self { start: TextField::of(&lost.start), end: TextField::of(&lost.end), lost }
    }

    fn all(ranges: &[Self]) -> String {
        let one = |range: &Self| format!("[{}, {})", bound(&range.lost.start, "start"), bound(&range.lost.end, "end"));
        ranges.iter().map(one).collect::<Vec<_>>().join(" ")
    }
}

impl NodeView {
    fn of((node, (status, earlier)): (NodeEndpoint, Scrubbed)) -> Self {
        let mut files = status.files;
        files.retain(|file| file.finding > earlier || !file.remains.is_empty());
        let shard = |replica: ReplicaScrub| {
            let state = match replica.condition() {
                ReplicaCondition::Intact if files.iter().any(|file| file.shards.contains(&replica.shard)) => {
                    State::Rebuilt
                }
                ReplicaCondition::Intact => State::Intact,
                ReplicaCondition::Rebuilding => State::Rebuilding,
                ReplicaCondition::Damaged => State::Damaged,
            };
            let lost_ranges = replica.lost.into_iter().map(RangeView::of).collect();
            ShardView { shard: replica.shard, state, reason: replica.reason, lost_ranges }
        };
        let shards = status.replicas.into_iter().map(shard).collect();
        let file = |DamagedFile { path, tier, found, lost, remains, .. }| FileView {
            path,
            tier,
            found,
            ranges: lost.into_iter().map(RangeView::of).collect(),
            remains,
        };
        Self {
            node: node.name,
            verified_files: status.verified_files,
            verified_bytes: status.verified_bytes,
            damaged_files: files.into_iter().map(file).collect(),
            shards,
        }
    }

    fn count(&self, states: &[State]) -> usize {
        self.shards.iter().filter(|shard| states.contains(&shard.state)).count()
    }
}

impl ScrubView {
    pub(super) fn of(told: Vec<(NodeEndpoint, Scrubbed)>, coverage: Coverage) -> Self {
        let nodes: Vec<NodeView> = told.into_iter().map(NodeView::of).collect();
        let is_damaged = |node: &NodeView| {
            node.count(&[State::Rebuilding, State::Damaged]) > 0
                || node.damaged_files.iter().any(|file| !file.remains.is_empty())
        };
        Self { damage_remains: nodes.iter().any(is_damaged), nodes, coverage }
    }

    /// One row per node, then one per damaged file, and one per replica that is or was damaged.
    pub(super) fn render(&self, printer: &Printer) -> String {
        let (mut nodes, mut files, mut shards) = (Vec::new(), Vec::new(), Vec::new());
        for node in &self.nodes {
            let name = || node.node.clone();
            let replicas = [&[State::Intact][..], &[State::Rebuilt], &[State::Rebuilding, State::Damaged]];
            let counts = [node.damaged_files.len()].into_iter().chain(replicas.map(|states| node.count(states)));
            let verified = [name(), node.verified_files.to_string(), bytes(node.verified_bytes)];
            nodes.push(verified.into_iter().chain(counts.map(|count| count.to_string())).collect());
            for FileView { path, tier, found, remains, .. } in &node.damaged_files {
                let result = if remains.is_empty() { "removed".to_owned() } else { format!("remains: {remains}") };
                files.push(vec![name(), tier.clone(), path.clone(), found.clone(), result]);
            }
            for shard in node.shards.iter().filter(|shard| shard.state != State::Intact) {
                let state = format!("{:?}", shard.state).to_lowercase();
                let detail = if shard.lost_ranges.is_empty() {
                    shard.reason.clone()
                } else {
                    RangeView::all(&shard.lost_ranges)
                };
                shards.push(vec![name(), shard.shard.to_string(), state, detail]);
            }
        }
        let tables: [(&[&str], Vec<Vec<String>>); 3] = [
            (&["NODE", "FILES", "VERIFIED", "CORRUPT FILES", "INTACT REPLICAS", "REBUILT", "DAMAGED"], nodes),
            (&["NODE", "TIER", "FILE", "FOUND", "DAMAGE"], files),
            (&["NODE", "SHARD", "REPLICA", "LOST KEYS"], shards),
        ];
        let tables = tables.into_iter().filter(|(_, rows)| !rows.is_empty());
        tables.map(|(header, rows)| printer.table(header, rows)).collect::<Vec<_>>().join("\n")
    }

    /// What to do about the damage that remains.
    pub(super) fn advice(&self) -> String {
        let shards = || self.nodes.iter().flat_map(|node| &node.shards);
        let mut lines = vec!["damage remains".to_owned()];
        if shards().any(|shard| shard.state == State::Rebuilding) {
            lines.push(
                "replicas are still being rebuilt; `thermoctl scrub --status` shows when they are done".to_owned(),
            );
        }
        if self.nodes.iter().flat_map(|node| &node.damaged_files).any(|file| !file.remains.is_empty()) {
            lines.push("a damaged file could not be removed; fix the cause shown, or replace its node".to_owned());
        }
        let damaged = || shards().filter(|shard| shard.state == State::Damaged);
        if damaged().next().is_some() {
            lines.push(
                "a damaged replica cannot be repaired from the reachable ones; bring back any node that is down"
                    .to_owned(),
            );
        }
        let mut replicas: BTreeMap<u64, Vec<Vec<losses::Range>>> = BTreeMap::new();
        for shard in shards() {
            let lost = shard.lost_ranges.iter().map(|range| (range.lost.start.clone(), range.lost.end.clone()));
            replicas.entry(shard.shard).or_default().push(lost.collect());
        }
        // The meta shard's keys cannot be deleted.
        replicas.retain(|id, _| *id != 0 && shards().all(|shard| shard.shard != *id || shard.state == State::Damaged));
        let lost: Vec<_> = replicas.into_values().flat_map(losses::lost_by_all).collect();
        if !lost.is_empty() {
            let finding = if self.coverage.partial {
                "a node that did not report may still have these ranges; only if it is gone for good,"
            } else {
                "every replica has lost these ranges;"
            };
            lines.push(format!("{finding} give up ALL keys in them, on every replica, with:"));
            lines.extend(lost.into_iter().flat_map(losses::delete_commands));
        }
        lines.join("\n")
    }
}
