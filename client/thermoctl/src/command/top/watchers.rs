//! The tasks that feed the live view, one set per node. They follow the cluster's membership.

use std::{collections::BTreeMap, time::Duration};

use thermocline_proto::v1::{HeatRequest, ListMovesRequest, StatusRequest};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::Status;

use super::News;
use crate::context::AdminClient;
use crate::{
    context::Node,
    top::{Model, Update},
};

/// Ranges of a node's heat map: more than a terminal is wide.
const HEAT_RANGES: u32 = 512;
/// Between two tries of a node that is silent.
const RECONNECT: Duration = Duration::from_secs(1);

/// A node of the cluster, as of the latest discovery.
pub(super) struct Member {
    name: String,
    /// The admin address. Empty if it is unknown.
    address: String,
    admin: Result<AdminClient, Status>,
}

impl Member {
    pub(super) fn of(node: &Node) -> Self {
        Self { name: node.endpoint.name.clone(), address: node.endpoint.admin.clone(), admin: node.admin() }
    }

    /// The address identifies a row, because the name of a node that is down may be unknown.
    fn key(&self) -> &str {
        if self.address.is_empty() { &self.name } else { &self.address }
    }
}

struct Watcher {
    row: usize,
    /// Empty while the node has no usable address. Dropping it stops the tasks.
    tasks: JoinSet<()>,
}

/// The watchers of all rows.
pub(super) struct Watchers {
    by_key: BTreeMap<String, Watcher>,
    interval: Duration,
    news: mpsc::Sender<News>,
}

impl Watchers {
    pub(super) const fn new(interval: Duration, news: mpsc::Sender<News>) -> Self {
        Self { by_key: BTreeMap::new(), interval, news }
    }

    /// Adds a row for each new member. Removes the row of a former member once that node is unreachable.
    pub(super) fn follow(&mut self, members: Vec<Member>, model: &mut Model) {
        self.by_key.retain(|key, watcher| {
            members.iter().any(|member| member.key() == key) || !model.remove_if_silent(watcher.row)
        });
        for member in members {
            let watcher = self
                .by_key
                .entry(member.key().to_owned())
                .or_insert_with(|| Watcher { row: model.add(member.name), tasks: JoinSet::new() });
            let row = watcher.row;
            match member.admin {
                _ if !watcher.tasks.is_empty() => {}
                Ok(admin) => {
                    watcher.tasks.spawn(watch_status(
                        admin.clone(),
                        member.address,
                        row,
                        self.interval,
                        self.news.clone(),
                    ));
                    watcher.tasks.spawn(watch_heat(admin, row, self.interval, self.news.clone()));
                }
                Err(status) => model.update(row, Duration::ZERO, Update::Silent(status.message().to_owned())),
            }
        }
    }
}

async fn watch_status(
    mut admin: AdminClient,
    address: String,
    node: usize,
    interval: Duration,
    news: mpsc::Sender<News>,
) {
    let interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX).max(100);
    loop {
        let request = StatusRequest { interval_ms, once: false };
        let reason = match admin.status(request).await {
            Ok(response) => {
                let mut stream = response.into_inner();
                loop {
                    match stream.message().await {
                        Ok(Some(status)) => {
                            let update = Update::Status(Box::new(status));
                            if news.send(News::Node(node, update)).await.is_err() {
                                return;
                            }
                        }
                        Ok(None) => break "the node closed its status stream".to_owned(),
                        Err(status) => break status.message().to_owned(),
                    }
                }
            }
            Err(status) => status.message().to_owned(),
        };
        if news.send(News::Node(node, Update::Silent(format!("{reason} ({address})")))).await.is_err() {
            return;
        }
        tokio::time::sleep(RECONNECT).await;
    }
}

async fn watch_heat(mut admin: AdminClient, node: usize, interval: Duration, news: mpsc::Sender<News>) {
    // Heat changes slowly and costs more to ask for than status.
    let mut tick = tokio::time::interval(interval.max(Duration::from_millis(500)) * 2);
    loop {
        tick.tick().await;
        let request = HeatRequest { top_keys: 1, ranges: HEAT_RANGES, window_ms: 0 };
        // A node that does not answer is shown as silent by its status.
        if let Ok(heat) = admin.heat(request).await {
            let update = Update::Heat(heat.into_inner().ranges);
            if news.send(News::Node(node, update)).await.is_err() {
                return;
            }
        }
        if let Ok(moves) = admin.list_moves(ListMovesRequest {}).await {
            let update = Update::Moves(moves.into_inner().moves);
            if news.send(News::Node(node, update)).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(numbers: &[u8]) -> Vec<Member> {
        let member = |number| Member {
            name: format!("main-{number}"),
            address: format!("n{number}:7401"),
            admin: Err(Status::unavailable("refused")),
        };
        numbers.iter().map(member).collect()
    }

    fn rows(model: &Model) -> Vec<String> {
        model.nodes.iter().map(|node| format!("{} {}", node.name, node.health())).collect()
    }

    #[tokio::test]
    async fn rows_follow_the_members_and_updates_reach_the_right_row() {
        let (mut watchers, mut model) = (Watchers::new(Duration::from_secs(1), mpsc::channel(1).0), Model::default());
        let responds = |model: &mut Model, row| model.update(row, Duration::ZERO, Update::Status(Box::default()));
        watchers.follow(members(&[0, 1, 2]), &mut model);
        responds(&mut model, 1);

        watchers.follow(members(&[2, 3]), &mut model);
        assert_eq!(rows(&model), ["main-1 unknown", "main-2 unreachable", "main-3 unreachable"]);

        // Row 0 is gone, and its last update was still queued.
        responds(&mut model, 0);
        responds(&mut model, 3);
        assert_eq!(rows(&model), ["main-1 unknown", "main-2 unreachable", "main-3 unknown"]);
    }
}
