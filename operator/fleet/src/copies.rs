//! Which shards lack copies that they are to have. Pure.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_proto::v1;

use crate::desired::{Desired, DesiredNode};
use crate::home::Protection;
use crate::last_copy::cover_all_keys;
use crate::reconcile::serves;
use crate::restart::Restarts;

/// The numbers of the nodes that serve.
pub(crate) fn serving(statuses: &BTreeMap<String, v1::NodeStatus>) -> BTreeSet<u64> {
    statuses.values().filter(|status| serves(Some(status))).map(|status| status.node_id).collect()
}

/// Shards led by a node that do not have all their voters, on nodes that serve: until they do the loss of a node may be that of their
/// data.
pub(crate) fn lacking(node: &DesiredNode, told: Option<&v1::NodeStatus>, serving: &BTreeSet<u64>) -> usize {
    let wanted = (node.replication.data, usize::from(node.replication.witness));
    let led = told.into_iter().flat_map(|status| &status.shards).filter(|shard| shard.leads);
    let lacks = |shard: &&v1::ShardStatus| {
        let there = |witness: bool| {
            let of_kind = shard.members.iter().filter(|member| member.votes && member.witness == witness);
            let whole = of_kind.filter(|member| !shard.needs_snapshot.contains(&member.replica));
            whole.filter(|member| serving.contains(&member.node) && shard.fault_of(member.replica).is_none()).count()
        };
        shard.witness || there(false) < wanted.0 || there(true) < wanted.1
    };
    led.filter(lacks).count()
}

/// Whether every shard has all its copies: then any node can be done without for a while. `None` until a leader was heard for every key.
pub(crate) fn are_complete(desired: &Desired, statuses: &BTreeMap<String, v1::NodeStatus>) -> Option<bool> {
    let serving = serving(statuses);
    let lacking = desired.nodes.iter().any(|(name, node)| lacking(node, statuses.get(name), &serving) > 0)
        || Restarts::new(statuses).is_a_voter_unsound();
    (lacking || are_all_led(statuses)).then_some(!lacking)
}

/// All nodes stay while a copy lacks, or a shard counts on a node that does not serve. Else one of those that serve may go, however
/// many others there are: a node that finds no machine must not keep all machines from being cleared.
pub(crate) fn protection<'a>(
    nodes: impl Iterator<Item = &'a String>,
    statuses: &BTreeMap<String, v1::NodeStatus>,
    are_complete: bool,
) -> Protection {
    let one_may_go = are_complete && !is_an_absent_node_needed(statuses);
    let (counted, uncounted): (Vec<_>, _) = nodes.cloned().partition(|name| !one_may_go || serves(statuses.get(name)));
    Protection { staying: counted.len().saturating_sub(usize::from(one_may_go)), uncounted }
}

/// A shard that moves has a voter too many for a while, and its leader makes a voter of a learner without asking anybody.
fn is_an_absent_node_needed(statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    let serving = serving(statuses);
    let mut led = statuses.values().flat_map(|status| &status.shards).filter(|shard| shard.leads);
    led.any(|shard| {
        let coming = shard.job.iter().map(|job| job.to).filter(|node| *node != 0);
        shard.members.iter().map(|member| member.node).chain(coming).any(|node| !serving.contains(&node))
    })
}

fn are_all_led(statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    // Also the one with the index: the first keys are there.
    let shards = statuses.values().flat_map(|status| &status.shards);
    let led = shards.filter(|told| told.leads && !told.witness && told.epoch != 0);
    cover_all_keys(led.collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Led by a node: two ranges that are all keys.
    fn told(ranges: &[(&str, &str)]) -> BTreeMap<String, v1::NodeStatus> {
        let shard = |(start, end): &(&str, &str)| v1::ShardStatus {
            shard: 1,
            epoch: 1,
            leads: true,
            start: start.as_bytes().to_vec().into(),
            end: end.as_bytes().to_vec().into(),
            ..v1::ShardStatus::default()
        };
        let shards = ranges.iter().map(shard).collect();
        [("main-0".to_owned(), v1::NodeStatus { shards, ..v1::NodeStatus::default() })].into()
    }

    #[test]
    fn a_node_that_no_shard_needs_keeps_no_other_from_being_evicted() {
        let nodes = ["main-0", "main-1", "main-2", "main-3"].map(str::to_owned);
        let serving = v1::NodeStatus { health: v1::Health::Serving.into(), ..v1::NodeStatus::default() };
        let statuses = nodes[..3].iter().map(|name| (name.clone(), serving.clone())).collect();
        let told = [true, false].map(|are_complete| protection(nodes.iter(), &statuses, are_complete));
        let (one_may_go, all_stay) =
            (Protection { staying: 2, uncounted: nodes[3..].to_vec() }, Protection { staying: 4, uncounted: vec![] });
        assert_eq!(told, [one_may_go, all_stay]);
    }

    #[test]
    fn all_nodes_stay_while_a_shard_counts_on_one_that_is_away_although_it_has_its_copies() {
        let nodes = ["main-0", "main-1"].map(str::to_owned);
        let member = |node, votes| v1::MemberStatus { node, votes, ..v1::MemberStatus::default() };
        let staying = |members, job_to: Option<u64>| {
            let mut statuses = told(&[("", "")]);
            let leader = statuses.get_mut("main-0").unwrap();
            (leader.node_id, leader.health) = (1, v1::Health::Serving.into());
            leader.shards[0].members = members;
            leader.shards[0].job = job_to.map(|to| v1::ShardJob { to, ..v1::ShardJob::default() });
            protection(nodes.iter(), &statuses, true).staying
        };
        assert_eq!(staying(vec![member(1, true)], None), 0);
        assert_eq!(staying(vec![member(1, true), member(2, true)], None), 2, "a voter too many");
        assert_eq!(staying(vec![member(1, true), member(2, false)], None), 2, "a learner");
        assert_eq!(staying(vec![member(1, true)], Some(2)), 2, "one that is to come");
    }

    #[test]
    fn a_voter_that_is_back_and_has_not_caught_up_is_no_copy() {
        for (lag, is_copy) in [(Some(0), true), (Some(10_000), false), (None, false)] {
            let mut statuses = told(&[("", "")]);
            let voter = v1::MemberStatus { replica: 2, votes: true, lag, ..v1::MemberStatus::default() };
            statuses.get_mut("main-0").unwrap().shards[0].members.push(voter);
            assert_eq!(are_complete(&Desired::default(), &statuses), Some(is_copy), "{lag:?}");
        }
    }

    #[test]
    fn copies_are_not_complete_while_a_witness_leads_or_a_voter_needs_a_snapshot() {
        let mut statuses = told(&[("", "")]);
        statuses.get_mut("main-0").unwrap().shards[0].witness = true;
        assert_eq!(are_complete(&Desired::default(), &statuses), None);
        let shard = &mut statuses.get_mut("main-0").unwrap().shards[0];
        shard.members.push(v1::MemberStatus { replica: 2, votes: true, lag: Some(30), ..v1::MemberStatus::default() });
        (shard.witness, shard.needs_snapshot) = (false, vec![2]);
        assert_eq!(are_complete(&Desired::default(), &statuses), Some(false));
    }

    #[test]
    fn nothing_is_said_before_a_leader_was_heard_for_every_key() {
        let are_complete = |ranges: &[(&str, &str)]| are_complete(&Desired::default(), &told(ranges));
        for some in [&[] as &[(&str, &str)], &[("", "m")], &[("m", "")], &[("", "k"), ("m", "")]] {
            assert_eq!(are_complete(some), None, "{some:?}");
        }
        for all in [&[("", "")] as &[(&str, &str)], &[("m", ""), ("", "m")]] {
            assert_eq!(are_complete(all), Some(true), "{all:?}");
        }
    }
}
