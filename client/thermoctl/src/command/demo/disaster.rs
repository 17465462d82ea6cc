//! The worst that happens to one node, done to the demonstration's own: its process is killed, and its disks are gone. The fleet
//! puts another one in its place; what is told is how the copies come back.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use thermocline_fleet::local::{Layout, NodeProcess, process};

use super::shards::{Copies, Spread};
use super::stage::Stage;
use crate::{CommandError, ExitCode};

/// A node counts as lost after 30 s; after so long something is wrong.
const PATIENCE: Duration = Duration::from_secs(240);
const LOOK: Duration = Duration::from_millis(500);

/// What became of it.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Recovery {
    /// The node whose disks were destroyed.
    pub(super) node: String,
    /// The one that took its place.
    pub(super) replacement: String,
    /// Copies that were lost with it.
    pub(super) copies_lost: u64,
    /// From the kill until all shards had all copies again.
    pub(super) whole_after_seconds: f64,
}

/// Destroys the node that holds most, and waits until all shards have all copies again.
pub(super) async fn play(stage: Stage<'_>) -> Result<Recovery, CommandError> {
    let before = Spread::of(&stage.statuses().await);
    let Some(victim) = before.fullest() else {
        return Err(failed("no node responds".to_owned()));
    };
    stage.progress.log(&format!(
        "shard placement after {} migrations:\n{}",
        stage.moves(),
        before.text(&stage.context.printer)
    ));
    let begun = Instant::now();
    destroy(stage.layout, &victim.node).map_err(|error| failed(error.to_string()))?;
    stage.progress.event(&format!(
        "killed {} and destroyed its disks: {} data replicas and {} leaders were lost",
        victim.node, victim.data, victim.leads
    ));
    let mut last = None;
    loop {
        if begun.elapsed() > PATIENCE {
            return Err(failed(format!("some shards are still under-replicated {PATIENCE:?} after the node loss")));
        }
        tokio::time::sleep(LOOK).await;
        let told = stage.statuses().await;
        // Until there is another one, nobody can tell what is there.
        let is_new = |node: &str| before.nodes.iter().all(|known| known.node != node);
        let Some(replacement) = told.iter().map(|status| &status.node).find(|node| is_new(node)) else { continue };
        let copies = Copies::of(&told, stage.voters);
        if last.is_none() {
            stage.progress.event(&format!("{replacement} replaces the lost node"));
        }
        if last != Some(copies) {
            stage.progress.event(&format!("{} of {} shards are fully replicated", copies.whole, copies.shards));
        }
        last = Some(copies);
        if copies.all() {
            return Ok(Recovery {
                node: victim.node.clone(),
                replacement: replacement.clone(),
                copies_lost: victim.data,
                whole_after_seconds: begun.elapsed().as_secs_f64(),
            });
        }
    }
}

fn destroy(layout: &Layout, node: &str) -> std::io::Result<()> {
    let gone = layout.root().join(format!("destroyed-{node}"));
    // Away before it ends, so that it cannot be started from them again.
    std::fs::rename(layout.node(node), &gone)?;
    if let Some(running) = NodeProcess::alive(layout).get(node) {
        process::signal(&running.process, Signal::KILL)?;
    }
    std::fs::remove_dir_all(gone)
}

fn failed(detail: String) -> CommandError {
    CommandError::Fleet { attempted: "replacing a node".to_owned(), detail, code: ExitCode::Failed }
}
