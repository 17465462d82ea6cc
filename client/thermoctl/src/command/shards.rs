//! `shards`: which nodes have which keys, who leads, and what changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use thermocline_client::NodeEndpoint;
use thermocline_proto::v1::{MemberStatus, NodeStatus, ShardJob, ShardStatus};

use super::Ended;
use crate::{
    answers::{Answers, Coverage},
    context::Context,
    output::{TextField, bound, bytes, estimate, rate},
};

/// A shard, as its leader tells it; where nobody leads, as the replica that is furthest does.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct ShardView {
    shard: u64,
    epoch: u64,
    start: TextField,
    end: TextField,
    #[serde(skip)]
    shown: String,
    /// The node that leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    members: Vec<MemberView>,
    bytes: u64,
    records: u64,
    reads_per_second: f64,
    writes_per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<String>,
    /// What is wrong with it, in words.
    problems: Vec<String>,
}

/// A replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberView {
    node: String,
    replica: u64,
    role: &'static str,
    /// Entries that it lacks, where the leader knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<u64>,
}

#[derive(Debug, Serialize)]
struct ShardsView {
    shards: Vec<ShardView>,
    #[serde(flatten)]
    coverage: Coverage,
}

pub(super) async fn run(context: &Context) -> Ended {
    let nodes = context.nodes().await?;
    let Answers { told, coverage } = nodes.statuses().await?;
    let known: Vec<_> = nodes.all.iter().map(|node| (node.id, node.endpoint.name.as_str())).collect();
    let view = ShardsView { shards: view(&told, &known), coverage };
    context.printer.print(&view, |view| {
        if view.shards.is_empty() {
            return "no shards: this is a standalone node\n".to_owned();
        }
        let header = [
            "SHARD",
            "KEYS",
            "LEADER",
            "FOLLOWERS",
            "WITNESS",
            "READERS",
            "SIZE",
            "RECORDS",
            "READS",
            "WRITES",
            "STATE",
        ];
        context.printer.table(&header, view.shards.iter().map(row).collect())
    })?;
    Ok(view.coverage.conclude(&context.printer))
}

/// `known` has the ids and names of nodes, including those that did not respond.
fn view(told: &[(NodeEndpoint, NodeStatus)], known: &[(u64, &str)]) -> Vec<ShardView> {
    let reached: BTreeMap<u64, &str> = told.iter().map(|(node, status)| (status.node_id, node.name.as_str())).collect();
    // A node that was re-created has a new id, and its name does not stand for the lost one.
    let down = known.iter().copied().filter(|(_, name)| !reached.values().any(|other| other == name));
    let names: BTreeMap<u64, &str> = down.chain(reached.clone()).collect();
    let mut best: BTreeMap<u64, &ShardStatus> = BTreeMap::new();
    for shard in told.iter().flat_map(|(_, status)| &status.shards) {
        let rank = |of: &ShardStatus| (of.leads, of.term, of.applied);
        if best.get(&shard.shard).is_none_or(|known| rank(known) < rank(shard)) {
            best.insert(shard.shard, shard);
        }
    }
    let mut shards: Vec<&ShardStatus> = best.into_values().collect();
    // The cluster's own first, then by key.
    shards.sort_by_key(|shard| (shard.shard != 0, shard.start.clone()));
    let failures = failures(told);
    let view = |shard: &ShardStatus| {
        let mut view = ShardView::of(shard, &names, &reached, &failures);
        view.problems.extend(damage(told, shard.shard));
        view
    };
    shards.into_iter().map(view).collect()
}

/// The damaged replicas of a shard, in words.
fn damage(told: &[(NodeEndpoint, NodeStatus)], shard: u64) -> impl Iterator<Item = String> {
    told.iter().flat_map(move |(node, status)| {
        let damaged = status.shards.iter().filter(move |own| own.shard == shard && !own.damage.is_empty());
        damaged.map(|own| format!("the replica on {} is damaged: {}", node.name, own.damage))
    })
}

/// Why replicas do not run, by their numbers.
fn failures(told: &[(NodeEndpoint, NodeStatus)]) -> BTreeMap<u64, &str> {
    let all = told.iter().flat_map(|(_, status)| &status.shards);
    all.filter(|shard| !shard.failure.is_empty()).map(|shard| (shard.replica, shard.failure.as_str())).collect()
}

impl ShardView {
    fn of(
        told: &ShardStatus,
        names: &BTreeMap<u64, &str>,
        reached: &BTreeMap<u64, &str>,
        failures: &BTreeMap<u64, &str>,
    ) -> Self {
        let name = |node: u64| names.get(&node).map_or_else(|| format!("node {node}"), |name| (*name).to_owned());
        let of = if told.shard == 0 { ("(meta shard)", "") } else { ("(first key)", "(last key)") };
        let shown = match told.shard {
            0 => of.0.to_owned(),
            _ => format!("{} to {}", bound(&told.start, of.0), bound(&told.end, of.1)),
        };
        let member = |member: &MemberStatus| MemberView {
            node: name(member.node),
            replica: member.replica,
            role: role(member, told.job.as_ref()),
            lag: member.lag,
        };
        Self {
            shard: told.shard,
            epoch: told.epoch,
            start: TextField::of(&told.start),
            end: TextField::of(&told.end),
            shown,
            leader: told
                .leads
                .then(|| told.members.iter().find(|member| member.replica == told.replica))
                .flatten()
                .map(|leader| name(leader.node)),
            members: told.members.iter().map(member).collect(),
            bytes: told.bytes.iter().map(|of| of.bytes).sum(),
            records: told.records,
            reads_per_second: told.reads_per_second,
            writes_per_second: told.writes_per_second,
            job: told.job.as_ref().map(|job| job_in_words(job, &name)),
            problems: problems(told, &name, reached, failures),
        }
    }

    fn nodes(&self, role: &str) -> String {
        let of_role = self.members.iter().filter(|member| member.role == role);
        let others: Vec<&str> =
            of_role.map(|member| member.node.as_str()).filter(|node| Some(*node) != self.leader.as_deref()).collect();
        if others.is_empty() { "-".to_owned() } else { others.join(" ") }
    }
}

/// A replica that a job brings learns; whoever else does not vote reads.
fn role(member: &MemberStatus, job: Option<&ShardJob>) -> &'static str {
    match (member.witness, member.votes) {
        (true, _) => "witness",
        (false, true) => "data",
        (false, false) if job.is_some_and(|job| job.to == member.node) => "learner",
        (false, false) => "reader",
    }
}

fn job_in_words(job: &ShardJob, name: &impl Fn(u64) -> String) -> String {
    let nodes = [(job.from, " from "), (job.to, " to ")].into_iter().filter(|(node, _)| *node != 0);
    let way: String = nodes.map(|(node, word)| format!("{word}{}", name(node))).collect();
    let share = match (job.copied_bytes, job.copy_bytes) {
        (_, 0) => String::new(),
        (copied, all) => format!(", {} of {}", bytes(copied), bytes(all)),
    };
    let state = match (job.cancelled, job.paused) {
        (true, _) => ", cancelling",
        (_, true) => ", paused",
        _ => "",
    };
    format!("{}{way}{share}{state}", job.kind)
}

fn problems(
    told: &ShardStatus,
    name: &impl Fn(u64) -> String,
    there: &BTreeMap<u64, &str>,
    failures: &BTreeMap<u64, &str>,
) -> Vec<String> {
    let mut problems = Vec::new();
    if !told.leads {
        problems.push("no leader".to_owned());
    } else if told.witness {
        problems.push("the witness leads, and serves no requests".to_owned());
    }
    let away: BTreeSet<u64> =
        told.members.iter().map(|member| member.node).filter(|node| !there.contains_key(node)).collect();
    problems.extend(away.into_iter().map(|node| format!("{} is unreachable", name(node))));
    let behind = told.members.iter().filter(|member| member.votes && told.needs_snapshot.contains(&member.replica));
    problems.extend(behind.map(|member| format!("the replica on {} needs a snapshot", name(member.node))));
    let failed = told.members.iter().filter_map(|member| Some((member, failures.get(&member.replica)?)));
    problems.extend(failed.map(|(member, why)| format!("the replica on {} is not running: {why}", name(member.node))));
    let running = told
        .members
        .iter()
        .filter(|member| there.contains_key(&member.node) && !failures.contains_key(&member.replica));
    problems.extend(running.filter_map(|member| {
        let fault = told.fault_of(member.replica)?;
        Some(format!("the replica on {} {}", name(member.node), fault.description()))
    }));
    problems
}

fn row(shard: &ShardView) -> Vec<String> {
    let state = shard.problems.iter().chain(&shard.job).cloned().collect::<Vec<_>>().join("; ");
    vec![
        shard.shard.to_string(),
        shard.shown.clone(),
        shard.leader.clone().unwrap_or_else(|| "-".to_owned()),
        [shard.nodes("data"), shard.nodes("learner")]
            .into_iter()
            .filter(|nodes| nodes != "-")
            .collect::<Vec<_>>()
            .join(" "),
        shard.nodes("witness"),
        shard.nodes("reader"),
        bytes(shard.bytes),
        estimate(shard.records),
        rate(shard.reads_per_second),
        rate(shard.writes_per_second),
        if state.is_empty() { "ok".to_owned() } else { state },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64, shards: Vec<ShardStatus>) -> (NodeEndpoint, NodeStatus) {
        let name = format!("main-{number}");
        let endpoint = NodeEndpoint { name, kv: String::new(), admin: String::new(), http: None };
        (endpoint, NodeStatus { node_id: number, shards, ..NodeStatus::default() })
    }

    fn member(node: u64) -> MemberStatus {
        MemberStatus { replica: node, node, votes: true, witness: node == 3, lag: None }
    }

    fn shard(replica: u64, leads: bool) -> ShardStatus {
        let members = vec![member(1), member(2), member(3)];
        ShardStatus { shard: 5, replica, leads, term: 4, start: "a".into(), members, ..ShardStatus::default() }
    }

    #[test]
    fn a_shard_is_told_by_its_leader_with_the_names_of_its_nodes() {
        let told = [node(1, vec![shard(1, false)]), node(2, vec![shard(2, true)]), node(3, vec![shard(3, false)])];
        let shards = view(&told, &[]);
        let row = row(&shards[0]);
        assert_eq!(&row[..5], ["5", "\"a\" to (last key)", "main-2", "main-1", "main-3"]);
        assert_eq!(row.last().map(String::as_str), Some("ok"));
    }

    #[test]
    fn a_replica_that_only_reads_is_told_apart_from_one_that_is_being_filled() {
        let mut shard = shard(2, true);
        shard.members.extend([MemberStatus { votes: false, ..member(4) }, MemberStatus { votes: false, ..member(5) }]);
        shard.job = Some(ShardJob { to: 5, ..ShardJob::default() });
        let told: Vec<_> = (1..6).map(|number| node(number, Vec::new())).chain([node(2, vec![shard])]).collect();
        let row = row(&view(&told, &[])[0]);
        assert_eq!(&row[2..6], ["main-2", "main-1 main-5", "main-3", "main-4"]);
    }

    #[test]
    fn a_node_that_does_not_answer_a_replica_that_does_not_run_and_a_missing_leader_are_named() {
        let failed = ShardStatus { failure: "the device is full".to_owned(), ..shard(1, false) };
        let shards = view(&[node(1, vec![failed]), node(3, vec![shard(3, false)])], &[]);
        let problems = shards[0].problems.join("; ");
        assert_eq!(
            problems,
            "no leader; node 2 is unreachable; the replica on main-1 is not running: the device is full"
        );
    }

    #[test]
    fn a_node_that_is_down_keeps_its_name_unless_another_node_has_taken_it() {
        let told = [node(1, vec![shard(1, true)]), node(3, Vec::new()), node(4, Vec::new())];
        let shown = |known| row(&view(&told, &[known])[0]);
        assert_eq!([&shown((2, "main-2"))[3], &shown((2, "main-2"))[10]], ["main-2", "main-2 is unreachable"]);
        assert_eq!(shown((2, "main-4"))[10], "node 2 is unreachable");
    }

    #[test]
    fn what_changes_is_told_with_how_far_it_is() {
        let job = ShardJob {
            kind: "MoveReplica".into(),
            from: 1,
            to: 3,
            copied_bytes: 1 << 20,
            copy_bytes: 4 << 20,
            ..ShardJob::default()
        };
        let words = job_in_words(&job, &|node| format!("main-{node}"));
        assert_eq!(words, "MoveReplica from main-1 to main-3, 1.0 MiB of 4.0 MiB");
    }
}
