//! The nodes are evened out. A cluster begins with one shard, whose data is on two of its three nodes: so there is always something
//! to move before the loss of a node, and sometimes more after it.

use std::time::{Duration, Instant};

use thermocline_crds::v1alpha1::MigrationPhase;

use super::shards::Spread;
use super::stage::Stage;

const LOOK: Duration = Duration::from_millis(500);
/// Data also moves between media: nodes that are even for a moment may not be so the next.
const SETTLED: Duration = Duration::from_secs(3);

/// How the nodes were evened out so far.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Evening {
    /// By bytes, when the data was loaded.
    pub(super) imbalance_percent_before: f64,
    /// By bytes, at the last look.
    pub(super) imbalance_percent: f64,
    /// Moves of shards and of leads that were made for it.
    pub(super) moves: usize,
    /// Those that only look like it.
    #[serde(skip)]
    uncounted: usize,
}

impl Evening {
    /// Begins with the shards as they lie when the data is loaded.
    pub(super) const fn from(loaded: &Spread) -> Self {
        Self {
            imbalance_percent_before: loaded.imbalance_percent,
            imbalance_percent: loaded.imbalance_percent,
            moves: 0,
            uncounted: 0,
        }
    }

    /// What was moved since the last look does not count: until the planner knows that a node is lost, it takes from that one to
    /// even the new one out.
    pub(super) fn skip_repairs(&mut self, stage: Stage<'_>) {
        self.uncounted = stage.balancing_moves(MigrationPhase::Completed).saturating_sub(self.moves);
    }

    /// Waits until the nodes are as even as the planner makes them, or it has had its time.
    pub(super) async fn play(&mut self, stage: Stage<'_>, patience: Duration) {
        let begun = Instant::now();
        let mut uneven = begun;
        while uneven.elapsed() < SETTLED && begun.elapsed() < patience {
            tokio::time::sleep(LOOK).await;
            let now = Spread::of(&stage.statuses().await).imbalance_percent;
            // Objects that cannot be read for a moment count as none.
            let moves = stage.balancing_moves(MigrationPhase::Completed).saturating_sub(self.uncounted).max(self.moves);
            // A copy that has arrived makes them look even before its move has ended.
            let is_owed = (moves == 0 && self.imbalance_percent_before > stage.uneven_over)
                || stage.balancing_moves(MigrationPhase::Running) > 0;
            if now > stage.uneven_over || moves > self.moves || is_owed {
                uneven = Instant::now();
            }
            if moves > self.moves {
                stage.progress.event(&format!("rebalancing moves: {moves}; imbalance is now {now:.0} %"));
            }
            (self.imbalance_percent, self.moves) = (now, moves);
        }
    }
}
