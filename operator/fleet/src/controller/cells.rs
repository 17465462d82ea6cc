//! The part of a round that bootstraps Authority cells, changes their epochs, and rebuilds validators on empty disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use thermocline_crds::v1alpha1::Layer;
use thermocline_crds::{Kind, Object};
use thermocline_proto::authority::v1::validator_admin_client::ValidatorAdminClient;
use thermocline_proto::authority::v1::{GetStatusRequest, Membership, ValidatorStatus};
use tokio::time::Instant;

use super::layers::is_stranded;
use super::{Controller, runs};
use crate::desired::DesiredNode;
use crate::home::{Home, Observed, Presence};
use crate::layers::cell::{Cell, Validator};
use crate::layers::nodes;
use crate::watch::call;

/// A rebuild copies the whole archive, so a validator's host gets at least this long to return.
const HOST_TIMEOUT: Duration = Duration::from_mins(10);
/// The minimum time between two keys of one validator. A faulty one could otherwise keep its cell changing epochs.
const REKEY_INTERVAL: Duration = Duration::from_secs(30);

pub(super) const QUARANTINED: &str =
    "the validator is quarantined: its state differs from the attested one, and is being rebuilt";

#[derive(Default)]
pub(super) struct Cells {
    /// The validators that the last reports showed as quarantined.
    pub(super) quarantined: BTreeSet<String>,
    /// The validators that must not be started in this round, and why.
    pub(super) withheld: BTreeMap<String, String>,
    /// By pool, the validator that is being stopped for a rebuild, and the cause.
    rebuilding: BTreeMap<String, (String, &'static str)>,
    /// By pool, the epoch that was declared and has not started yet.
    declared: BTreeMap<String, u64>,
    /// The validators that got a new key recently, with its epoch.
    rekeyed: BTreeMap<String, (u64, Instant)>,
    /// When each validator whose host is unavailable counts as lost.
    lost_at: BTreeMap<String, Instant>,
}

impl Cells {
    fn may_rekey(&mut self, name: &str, epoch: u64) -> bool {
        self.rekeyed.retain(|_, (_, at)| at.elapsed() < REKEY_INTERVAL);
        self.rekeyed.entry(name.to_owned()).or_insert_with(|| (epoch, Instant::now())).0 == epoch
    }

    /// Starts the timeout of each node whose host has become unavailable, and cancels those of the others.
    pub(super) fn observe_hosts(&mut self, observed: &BTreeMap<String, Observed>, node_lost_after: Duration) {
        self.lost_at.retain(|name, _| is_stranded(observed, name));
        let Some(deadline) = Instant::now().checked_add(node_lost_after.max(HOST_TIMEOUT)) else { return };
        for name in observed.keys().filter(|name| is_stranded(observed, name)) {
            self.lost_at.entry(name.clone()).or_insert(deadline);
        }
    }

    fn is_host_lost(&self, name: &str) -> bool {
        self.lost_at.get(name).is_some_and(|deadline| *deadline <= Instant::now())
    }
}

impl<H: Home> Controller<H> {
    pub(super) async fn reconcile_cells(
        &mut self,
        objects: &mut Vec<Object>,
        observed: &BTreeMap<String, Observed>,
    ) -> Result<(), H::Error> {
        let reported = std::mem::take(&mut self.layers.cells.quarantined);
        self.layers.cells.withheld.clear();
        for pool in self.layers.pools(Layer::Authority) {
            let cell = self.observe_cell(&pool).await;
            let names = cell.validators.iter().map(|validator| validator.name.clone());
            self.layers.cells.quarantined.extend(names.filter(|name| cell.is_quarantined(name)));
            self.declare_membership(&pool, &cell).await;
            self.choose_rebuild(&pool, &cell, objects, observed).await;
            self.rebuild(&pool, objects, observed).await?;
        }
        for name in self.layers.cells.quarantined.difference(&reported) {
            self.events.warn(Kind::StorageNode, name, "Quarantined", QUARANTINED).await;
        }
        Ok(())
    }

    async fn observe_cell(&self, pool: &str) -> Cell {
        let nodes = nodes::of_pool(&self.layers.nodes, pool);
        let reports = join_all(nodes.iter().map(|node| self.validator_status(&node.run.name))).await;
        let mut cell = Cell::default();
        for (DesiredNode { run, .. }, report) in nodes.into_iter().zip(reports) {
            let config = run.sections().authority.unwrap_or_default();
            cell.validators.push(Validator {
                name: run.name.clone(),
                address: run.reach().admin,
                witness: config.witness,
                report,
            });
            cell.id = config.cell;
        }
        cell
    }

    async fn validator_status(&self, name: &str) -> Option<ValidatorStatus> {
        let uri = self.layers.watches.heard_at(name)?;
        let send = |channel| async { ValidatorAdminClient::new(channel).get_status(GetStatusRequest {}).await };
        call(&self.security.layer_dialer(), &uri, send).await.ok().filter(|report| report.name == name)
    }

    async fn declare_membership(&mut self, pool: &str, cell: &Cell) {
        let Some(wanted) = cell.wanted() else { return };
        if cell.rekeyed(&wanted).is_some_and(|name| !self.layers.cells.may_rekey(name, wanted.epoch)) {
            return;
        }
        if cell.current() != Some(&wanted) {
            self.layers.cells.declared.insert(pool.to_owned(), wanted.epoch);
        } else if self.layers.cells.declared.remove(pool) == Some(wanted.epoch) {
            self.events
                .note(Kind::StoragePool, pool, "EpochStarted", &format!("the cell entered epoch {}", wanted.epoch))
                .await;
        }
        for validator in cell.validators.iter().filter(|validator| validator.lacks(&wanted)) {
            if let Err(reason) = self.set_membership(&validator.name, wanted.clone()).await {
                self.events.failed(Kind::StorageNode, &validator.name, "MembershipRefused", &reason).await;
            }
        }
    }

    async fn set_membership(&self, name: &str, membership: Membership) -> Result<(), String> {
        let uri = self.layers.watches.heard_at(name).ok_or("the validator is unreachable")?;
        let send = |channel| async { ValidatorAdminClient::new(channel).set_membership(membership).await };
        call(&self.security.layer_dialer(), &uri, send).await.map(drop)
    }

    /// Selects at most one validator, and cancels its rebuild if the cell can no longer spare it.
    async fn choose_rebuild(
        &mut self,
        pool: &str,
        cell: &Cell,
        objects: &[Object],
        observed: &BTreeMap<String, Observed>,
    ) {
        let mut chosen = self.layers.cells.rebuilding.remove(pool).filter(|(name, _)| cell.can_spare(name));
        for Validator { name, report, .. } in &cell.validators {
            let presence = observed.get(name).map(|seen| &seen.presence);
            let is_empty = !runs(observed, name) && self.has_lost_disks(name, objects).await;
            let cause = if is_empty {
                let why =
                    "its disks are missing, and it cannot be rebuilt until the other three validators are healthy";
                self.layers.cells.withheld.insert(name.clone(), why.to_owned());
                "its disks are missing"
            } else if report.is_none() && self.layers.cells.is_host_lost(name) && presence != Some(&Presence::Stopping)
            {
                "its host is lost"
            } else if self.layers.nodes.get(name).is_some_and(|node| node.offline) {
                "spec.offline is set"
            } else {
                continue;
            };
            let is_safe = cell.can_spare(name) || (is_empty && cell.awaits(name));
            chosen = chosen.or_else(|| is_safe.then(|| (name.clone(), cause)));
        }
        self.layers.cells.rebuilding.extend(chosen.map(|chosen| (pool.to_owned(), chosen)));
    }

    /// Stops the chosen validator, and then deletes its disks and its object. Its next start generates a new key.
    async fn rebuild(
        &mut self,
        pool: &str,
        objects: &mut Vec<Object>,
        observed: &BTreeMap<String, Observed>,
    ) -> Result<(), H::Error> {
        let Some((name, cause)) = self.layers.cells.rebuilding.get(pool).cloned() else { return Ok(()) };
        let message = format!("rebuilding the validator under a new key, because {cause}");
        self.layers.cells.withheld.insert(name.clone(), message.clone());
        match observed.get(&name).map(|seen| &seen.presence) {
            Some(Presence::Running { .. }) => return self.home.stop(&name).await,
            Some(Presence::Stopping) => return Ok(()),
            Some(Presence::Absent { .. }) | None => {}
        }
        self.events.warn(Kind::StoragePool, pool, "RebuildingValidator", &format!("{name}: {message}")).await;
        self.home.discard(&name).await?;
        self.home.forget_node(&name).await?;
        objects.retain(|object| (object.kind(), object.name()) != (Kind::StorageNode, name.as_str()));
        self.layers.nodes.entry(name).and_modify(|node| node.offline = false);
        self.layers.cells.rebuilding.remove(pool);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::home::Hindrance;

    #[tokio::test(start_paused = true)]
    async fn a_validator_gets_one_new_key_per_interval() {
        let mut cells = Cells::default();
        assert!(cells.may_rekey("a", 2) && cells.may_rekey("a", 2) && cells.may_rekey("b", 3));
        assert!(!cells.may_rekey("a", 4));
        advance(REKEY_INTERVAL).await;
        assert!(cells.may_rekey("a", 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_is_lost_only_after_an_uninterrupted_timeout() {
        let mut cells = Cells::default();
        for (machine_is_away, is_lost) in [(true, false), (false, false), (true, false), (true, true)] {
            let hindrance = Some(Hindrance { reason: String::new(), machine_is_away });
            let seen = Observed { presence: Presence::Stopping, restarts: 0, listen: None, hindrance };
            cells.observe_hosts(&[("a".to_owned(), seen)].into(), Duration::from_secs(30));
            advance(HOST_TIMEOUT / 2).await;
            assert_eq!(cells.is_host_lost("a"), is_lost);
        }
    }
}
