//! The driver of Migrations. Nodes carry out tier moves by themselves (`tiers`). For shard moves, the planner's proposals become objects
//! (`plan`), one that waits is checked and begins (`begin`), and what has begun is followed to its end (`follow`). What is to be
//! done is decided in [`crate::migrations`]; the shards' leaders do it, and are asked in the background (`asking`).
//!
//! A shard move begins in two rounds: it is remembered and its object says so, and only then a leader is asked. So whoever takes over
//! knows of everything that a leader may have been asked.

mod asking;
mod begin;
mod follow;
mod plan;
mod scene;
mod tiers;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use thermocline_crds::v1alpha1::{MigrationPhase, MigrationStatus};
use thermocline_crds::{Kind, Object};
use thermocline_planner::RefusalKind;
use thermocline_security::Dialer;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::events::Events;
use crate::migrations::{self, Item};
use crate::rebalance::{self, Balance, Known};
use crate::{chain, home::Home, migration::Step, moves::Moves, revision::Memory, roster};
use asking::Asking;
pub(super) use scene::Inputs;
use scene::{History, Scene};

/// Carries out all Migrations. What must survive a restart is in the [`Memory`].
pub(super) struct Driver<H> {
    home: Arc<H>,
    clock: fn() -> Timestamp,
    dialer: Dialer,
    events: Events<H>,
    /// The tier moves that nodes carry out.
    pub(super) moves: Moves,
    /// The statuses of this round's shard moves.
    told: BTreeMap<String, MigrationStatus>,
    /// When it was last planned.
    planned: Option<Instant>,
    /// The last round completed a repair, so the next one plans its successor without a rest.
    has_repaired: bool,
    /// Notified when the next round can advance a repair without news from a node.
    pub(super) repair_due: Notify,
    pub(super) history: History,
    level: rebalance::LevelDisks,
    asking: Asking,
    news: rebalance::RefusalNews,
    /// The refusals that last, in the words in which they were first made: figures in them that change are no news.
    pub(super) refusals: BTreeMap<RefusalKind, String>,
    /// As it was last judged.
    pub(super) balance: Option<Balance>,
}

impl<H: Home> Driver<H> {
    pub(super) fn new(home: &Arc<H>, clock: fn() -> Timestamp, dialer: &Dialer, memory: &Memory) -> Self {
        Self {
            home: Arc::clone(home),
            clock,
            dialer: dialer.clone(),
            events: Events::new(home, clock),
            moves: Moves::taken_up(&memory.moves).dialling_with(dialer.clone()),
            told: BTreeMap::new(),
            planned: None,
            has_repaired: false,
            repair_due: Notify::new(),
            history: History::default(),
            level: rebalance::LevelDisks::default(),
            asking: Asking::default(),
            news: rebalance::RefusalNews::default(),
            refusals: BTreeMap::new(),
            balance: None,
        }
    }

    /// Ends those at once that have ended before, in the objects too: see [`migrations::comes_again`].
    pub(super) async fn end_what_comes_again(&self, objects: &mut [Object], memory: &Memory) -> Result<(), H::Error> {
        for object in objects {
            let Object::Migration(migration) = object else { continue };
            let Some(status) = migrations::comes_again(&memory.ended, migration, (self.clock)()) else { continue };
            let words = status.outcome.clone().unwrap_or_default();
            migration.status = Some(status);
            self.home.write_status(object.clone()).await?;
            self.events.note(Kind::Migration, object.name(), "RanBefore", &words).await;
        }
        Ok(())
    }

    /// Advances every Migration. Returns the steps of the tier moves and the statuses of the shard moves, by name.
    pub(super) async fn drive(
        &mut self,
        inputs: Inputs<'_>,
        mut known: Known,
        memory: &mut Memory,
    ) -> (BTreeMap<String, Step>, BTreeMap<String, MigrationStatus>) {
        // The previous round may have been dropped before its end.
        self.told.clear();
        if std::mem::take(&mut self.has_repaired) {
            self.planned = None;
        }
        for heard in known.values_mut() {
            heard.is_gone = roster::is_struck_off(&memory.rosters, &heard.name);
        }
        let mut scene = self.history.observe(inputs, known, (self.clock)());
        self.take_answers(&scene).await;
        self.end_left_jobs(&scene, &mut memory.shard_jobs);
        self.follow(&scene, &memory.shard_jobs).await;
        // What runs goes on while the cluster is paused; nothing new is begun.
        if !scene.desired.paused {
            self.begin_moves(&mut scene, &mut memory.shard_jobs).await;
        }
        self.plan(&scene, inputs.objects).await;
        for name in migrations::superfluous(&scene.items, scene.now) {
            if let Err(error) = self.home.delete(Kind::Migration, &name).await {
                self.events.failed(Kind::Migration, &name, "CannotRemove", &chain(&error)).await;
            }
        }
        let steps = self.move_tiers(&scene, inputs).await;
        for object in inputs.objects {
            let Object::Migration(migration) = object else { continue };
            let step = steps.get(object.name()).map(|step| (step.phase, step.outcome.clone()));
            let moved = || self.told.get(object.name()).map(|status| (status.phase, status.outcome.clone()));
            if let Some((phase, outcome)) = step.or_else(moved).filter(|(phase, _)| phase.is_final()) {
                migrations::remember(&mut memory.ended, migration, phase, outcome.unwrap_or_default());
            }
        }
        (steps, std::mem::take(&mut self.told))
    }

    /// Keeps what is to be told of a move, and tells an event where its phase is another one.
    async fn keep_told(&mut self, item: &Item, status: MigrationStatus) {
        if status.phase != item.status.phase {
            let words = status.conditions.first().map(|condition| condition.message.clone()).unwrap_or_default();
            let reason = format!("{:?}", status.phase);
            self.events.note(Kind::Migration, &item.name, &reason, &words).await;
            if item.priority().is_repair(item.reason())
                && matches!(status.phase, MigrationPhase::Running | MigrationPhase::Completed)
            {
                self.has_repaired |= status.phase == MigrationPhase::Completed;
                self.repair_due.notify_one();
            }
        }
        self.told.insert(item.name.clone(), status);
    }
}
