//! The fleet of the demonstration as it is seen while it plays: who is there changes, for a node that is lost is replaced by another
//! one.

use std::time::{Duration, Instant};

use thermocline_client::{Client, Endpoints, Options};
use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{MigrationKind, MigrationPhase, MigrationReason, MigrationSpec};
use thermocline_fleet::local::Layout;
use thermocline_proto::v1::NodeStatus;

use super::READY;
use super::progress::Progress;
use super::shards::{Copies, Spread};
use crate::{CommandError, ExitCode, command::fleet, context::Context};

const LOOK: Duration = Duration::from_millis(200);

/// The fleet.
#[derive(Clone, Copy)]
pub(super) struct Stage<'a> {
    pub(super) context: &'a Context,
    pub(super) layout: &'a Layout,
    pub(super) progress: &'a Progress,
    /// The nodes that each shard is on.
    pub(super) voters: usize,
    /// The imbalance from which on nodes are evened out, in percent.
    pub(super) uneven_over: f64,
}

impl Stage<'_> {
    /// A client of the nodes that are there now.
    pub(super) async fn connect(&self) -> Result<Client, CommandError> {
        let options = Options { timeout: Duration::from_secs(30), channels_per_node: 2, ..Options::default() };
        Ok(Client::connect(Endpoints::read(&self.layout.endpoints())?, options).await?)
    }

    /// What the nodes say; those that do not answer are left out.
    pub(super) async fn statuses(&self) -> Vec<NodeStatus> {
        let Ok(client) = self.connect().await else { return Vec::new() };
        self.context.statuses(&client).await.into_iter().filter_map(|(_, status)| status.ok()).collect()
    }

    /// How the shards lie over the nodes, for people.
    pub(super) async fn spread(&self) -> String {
        Spread::of(&self.statuses().await).text(&self.context.printer)
    }

    /// Moves between nodes that were made, by the objects.
    pub(super) fn moves(&self) -> usize {
        self.moves_that(MigrationPhase::Completed, |_| true)
    }

    /// Those in a phase that take from a node which has more than others, or too much: neither splits nor what makes copies.
    pub(super) fn balancing_moves(&self, phase: MigrationPhase) -> usize {
        use MigrationReason::{DiskFull, NodeOverload, Rebalance};
        self.moves_that(phase, |spec| {
            let moves = matches!(spec.kind, MigrationKind::MoveReplica | MigrationKind::TransferLeader);
            moves && matches!(spec.reason, Rebalance | DiskFull | NodeOverload)
        })
    }

    fn moves_that(&self, phase: MigrationPhase, count: impl Fn(&MigrationSpec) -> bool) -> usize {
        let is_one = |object: &Object| match object {
            Object::Migration(migration) => {
                migration.status.as_ref().is_some_and(|status| status.phase == phase) && count(&migration.spec)
            }
            _ => false,
        };
        fleet::store(self.layout).list().map_or(0, |objects| objects.iter().filter(|object| is_one(object)).count())
    }

    /// Waits until every shard is on as many nodes as the pool declares.
    pub(super) async fn until_whole(&self) -> Result<(), CommandError> {
        let begun = Instant::now();
        loop {
            let copies = Copies::of(&self.statuses().await, self.voters);
            if copies.all() {
                return Ok(());
            }
            if begun.elapsed() > READY {
                return Err(CommandError::Fleet {
                    attempted: "waiting for initial replication".to_owned(),
                    detail: format!(
                        "{} of {} shards are fully replicated after {READY:?}; see thermoctl describe",
                        copies.whole, copies.shards
                    ),
                    code: ExitCode::Unavailable,
                });
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}
