//! Carries out the actions of a plan.

use thermocline_crds::{Kind, Object};

use super::Controller;
use super::settings::{set_policy, set_tiers};
use crate::desired::{self, Desired, DesiredNode};
use crate::home::{Home, NodeRun};
use crate::reconcile::{Action, Plan};
use crate::{chain, roster};

impl<H: Home> Controller<H> {
    pub(super) async fn execute(
        &mut self,
        action: &Action,
        desired: &Desired,
        plan: &Plan,
        objects: &[Object],
    ) -> Result<(), H::Error> {
        let (Action::Run(name)
        | Action::Replace(name)
        | Action::Stop(name)
        | Action::SetPolicy(name)
        | Action::SetTiers(name)) = action;
        if let Action::Stop(name) = action {
            self.home.stop(name).await?;
            let why = match roster::is_struck_off(&self.memory.rosters, name) {
                true => "stopping the node: it is drained",
                false => "stopping the node: its pool was deleted; its data is kept",
            };
            self.events.note(Kind::StorageNode, name, "Stopping", why).await;
            return Ok(());
        }
        let Some(node) = desired.nodes.get(name) else {
            return Ok(());
        };
        if let (Action::Run(_) | Action::Replace(_), Some(reason)) =
            (action, self.security.blocker().map(str::to_owned))
        {
            self.events.failed(Kind::StorageNode, name, "CannotStart", &reason).await;
            self.unstarted.insert(name.clone(), reason);
            return Ok(());
        }
        let uri = self.watches.heard_at(name).unwrap_or_else(|| self.admin_uri(&node.run));
        match action {
            Action::Run(_) if node.run.layer().is_active() && self.has_lost_disks(name, objects).await => {
                self.give_up(name, desired, "the node's data is missing from its disks").await;
            }
            // Not fatal: an address, a program or space that is missing now may be there at the next attempt.
            Action::Run(_) => match self.run(node, plan.held.contains_key(name)).await {
                Ok(run) => {
                    self.unstarted.remove(name);
                    self.events
                        .note(Kind::StorageNode, name, "Started", &format!("started the node at {}", run.reach().kv))
                        .await;
                }
                Err(error) => {
                    let reason = chain(&error);
                    self.events.failed(Kind::StorageNode, name, "CannotStart", &reason).await;
                    self.unstarted.insert(name.clone(), reason);
                }
            },
            Action::Replace(_) if self.holds_up_host_drain(name) => {
                let why = "the rolling restart waits until this node has left its host, which is being drained";
                self.events.failed(Kind::StorageNode, name, "HeldBack", why).await;
            }
            Action::Replace(_) if self.waits_for_dns(name).await => {}
            Action::Replace(_) => match self.home.replace(&node.run).await {
                Ok(()) => {
                    self.unstarted.remove(name);
                    let why = "restarting the node to apply a configuration change";
                    self.events.note(Kind::StorageNode, name, "Restarting", why).await;
                }
                Err(error) => {
                    let reason = format!("the node keeps running with its previous configuration: {}", chain(&error));
                    self.events.failed(Kind::StorageNode, name, "CannotStart", &reason).await;
                    self.unstarted.insert(name.clone(), reason);
                }
            },
            Action::SetPolicy(_) => match set_policy(&self.security.dialer, &uri, &node.policy).await {
                Ok(generation) => {
                    self.watches.note(name, |status| status.policy_generation = generation);
                    let words = format!("the node applied generation {generation} of its policy");
                    self.events.note(Kind::StorageNode, name, "PolicySet", &words).await;
                }
                Err(reason) => self.events.failed(Kind::StorageNode, name, "PolicyRefused", &reason).await,
            },
            Action::SetTiers(_) => match set_tiers(&self.security.dialer, &uri, &node.tiers).await {
                Ok(generation) => {
                    self.watches.note(name, |status| status.tiers_generation = generation);
                    let words = format!("the node applied generation {generation} of its tier settings");
                    self.events.note(Kind::StorageNode, name, "TiersSet", &words).await;
                }
                Err(reason) => self.events.failed(Kind::StorageNode, name, "TiersRefused", &reason).await,
            },
            Action::Stop(_) => {}
        }
        Ok(())
    }

    /// Runs a node with what is declared or, where that is held back, as it was run before.
    async fn run(&self, node: &DesiredNode, held: bool) -> Result<NodeRun, H::Error> {
        let kept = if held { self.home.kept(&node.run.name).await? } else { None };
        let run = kept.map_or_else(|| node.run.clone(), |config| desired::run_of(config, &node.run.runs_in));
        self.home.run(&run).await?;
        Ok(run)
    }
}
