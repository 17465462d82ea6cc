//! Replaces nodes whose own state is lost or damaged. Such a node says so by its exit status, or in its status while it still runs.
//!
//! [`Controller::give_up`] decides whether the other nodes can do without it, and its volumes stay until its shards are
//! re-replicated. Until then the node is restarted as usual, so it recovers if its files come back.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_crds::Kind;
use thermocline_node_config::{STATE_DAMAGED_EXIT, STATE_MISSING_EXIT};
use thermocline_proto::v1;
use tokio::time::Instant;

use super::Controller;
use crate::desired::Desired;
use crate::home::{GOOD_RUN, Home};
use crate::rebalance;

/// What a node has reported about its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StateLoss {
    /// Files have been missing since then. Their device may only be unmounted.
    Missing { since: Instant },
    /// With a description.
    Damaged(String),
}

impl StateLoss {
    /// What is known after one more look at a node's exit status and at its own status.
    fn next(known: Option<Self>, exit: Option<i32>, status: Option<&v1::NodeStatus>, now: Instant) -> Option<Self> {
        match (exit.and_then(|exit| u8::try_from(exit).ok()), status, known) {
            (Some(STATE_MISSING_EXIT), _, known @ Some(Self::Missing { .. })) => known,
            (Some(STATE_MISSING_EXIT), ..) => Some(Self::Missing { since: now }),
            (Some(STATE_DAMAGED_EXIT), ..) => {
                Some(Self::Damaged("the node's Raft log, WAL or metadata is damaged or has gone back".to_owned()))
            }
            (_, Some(status), _) if !status.state_damage.is_empty() => {
                Some(Self::Damaged(format!("the node's state is damaged: {}", status.state_damage)))
            }
            // A restarted node takes a while to meet the same damage again.
            (_, Some(status), known @ Some(Self::Damaged(_))) if Duration::from_millis(status.uptime_ms) < GOOD_RUN => {
                known
            }
            (_, Some(_), _) => None,
            (_, None, known) => known,
        }
    }

    /// Missing files get `lost_after` to come back, and count only while the node's latest start has missed them.
    fn is_final(&self, exit: Option<i32>, lost_after: Duration, now: Instant) -> bool {
        match self {
            Self::Missing { since } => exit == Some(STATE_MISSING_EXIT.into()) && now - *since >= lost_after,
            Self::Damaged(_) => true,
        }
    }

    fn description(&self) -> &str {
        match self {
            Self::Missing { .. } => "a disk of the node is empty or not mounted",
            Self::Damaged(description) => description,
        }
    }
}

impl<H: Home> Controller<H> {
    pub(super) async fn replace_nodes_with_lost_state(
        &mut self,
        desired: &Desired,
        statuses: &BTreeMap<String, v1::NodeStatus>,
    ) {
        let mut known = std::mem::take(&mut self.state_losses);
        let mut reports = Vec::new();
        for name in desired.nodes.keys() {
            let (before, exit) = (known.remove(name), self.home.exit_status(name));
            let was_known = before.is_some();
            if let Some(loss) = StateLoss::next(before, exit, statuses.get(name), Instant::now()) {
                self.state_losses.insert(name.clone(), loss.clone());
                reports.push((name, loss, exit, was_known));
            }
        }
        for (name, loss, exit, was_known) in reports {
            if !was_known {
                tracing::warn!(node = name, reason = loss.description(), "a node has lost its state");
                self.events.warn(Kind::StorageNode, name, "StateLost", loss.description()).await;
            }
            let lost_after = rebalance::policy(desired).triggers.node_lost_after;
            if loss.is_final(exit, lost_after, Instant::now()) && !may_back_up_another(name, statuses) {
                self.give_up(name, desired, loss.description()).await;
            }
        }
    }
}

/// Whether a node still runs while another one reports damage too. It may then have the only readable copy of some keys.
fn may_back_up_another(name: &str, statuses: &BTreeMap<String, v1::NodeStatus>) -> bool {
    statuses.contains_key(name)
        && statuses.iter().any(|(other, status)| other != name && !status.state_damage.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSING: Option<i32> = Some(STATE_MISSING_EXIT as i32);
    const DAMAGED: Option<i32> = Some(STATE_DAMAGED_EXIT as i32);
    const LOST_AFTER: Duration = Duration::from_secs(30);

    fn running(uptime_ms: u64, state_damage: &str) -> v1::NodeStatus {
        v1::NodeStatus { uptime_ms, state_damage: state_damage.to_owned(), ..v1::NodeStatus::default() }
    }

    #[test]
    fn a_running_node_stays_while_another_one_is_damaged_too() {
        let statuses = |other| [("a".to_owned(), running(1, "corrupt")), ("b".to_owned(), running(1, other))].into();
        assert!(may_back_up_another("a", &statuses("corrupt")));
        assert!(!may_back_up_another("a", &statuses("")));
        assert!(!may_back_up_another("down", &statuses("corrupt")));
    }

    #[test]
    fn other_exits_are_no_loss() {
        for exit in [None, Some(0), Some(1), Some(2), Some(3), Some(137), Some(260)] {
            assert_eq!(StateLoss::next(None, exit, None, Instant::now()), None, "{exit:?}");
        }
    }

    #[test]
    fn missing_files_are_waited_for_across_restarts_and_forgotten_once_the_node_runs() {
        let (start, mut known) = (Instant::now(), None);
        for (seconds, exit, is_final) in
            [(0, MISSING, false), (29, MISSING, false), (30, None, false), (31, MISSING, true)]
        {
            let now = start + Duration::from_secs(seconds);
            known = StateLoss::next(known, exit, None, now);
            assert_eq!(known.as_ref().map(|loss| loss.is_final(exit, LOST_AFTER, now)), Some(is_final), "{seconds}");
        }
        assert_eq!(StateLoss::next(known, None, Some(&running(1, "")), start), None);
    }

    #[test]
    fn damage_counts_at_once_and_until_the_node_has_run_well_for_a_while() {
        let now = Instant::now();
        let reported = StateLoss::next(None, None, Some(&running(999_000, "entry 7 is corrupt")), now);
        assert!(
            reported.is_some_and(|loss| loss.is_final(None, LOST_AFTER, now) && loss.description().contains("entry 7"))
        );

        let exited = StateLoss::next(None, DAMAGED, None, now);
        assert!(exited.as_ref().is_some_and(|loss| loss.is_final(DAMAGED, LOST_AFTER, now)));
        assert_eq!(StateLoss::next(exited.clone(), None, Some(&running(1000, "")), now), exited);
        assert_eq!(StateLoss::next(exited, None, Some(&running(60_000, "")), now), None);
    }
}
