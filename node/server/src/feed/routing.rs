//! Finds the node that can serve a poll. Polls have no effect, so any failure is retried.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use thermocline_proto::replica::v1::FeedStep;
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::NodeId;
use thermocline_shard::feed::Span;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{Feed, Poll, Polled};
use crate::owned_range::printable;

/// As for other requests, this covers several elections.
const RETRY_TIME: Duration = Duration::from_secs(15);
const FIRST_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(FIRST_BACKOFF).with_max_delay(MAX_BACKOFF).without_max_times();
/// The time for an attempt, beyond its wait.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const BULK_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

impl Feed {
    /// Polls the shard of the cursor's first key, at `server` first.
    ///
    /// A replica that has joined or restarted lacks earlier changes. A bulk poll then searches the other nodes, and waits up to
    /// `grace` for those that are down. It reports a range as missing only after that, and only in a page without changes.
    pub(crate) async fn read(&self, poll: Poll, server: Option<NodeId>, grace: Duration) -> Result<Polled, Status> {
        let mut polled = self.at_shard(poll.clone(), server).await?;
        if let Some(missing) = polled.missing.take().filter(|_| poll.bulk && polled.changes.is_empty()) {
            let search =
                Poll { cursor: polled.cursor.slice(&missing), step: FeedStep::History, wait: Duration::ZERO, ..poll };
            match self.search_history(&search, grace).await {
                Some(found) => {
                    polled.cursor.update(&found.cursor);
                    polled.changes = found.changes;
                }
                None => polled.missing = Some(missing),
            }
        }
        Ok(polled)
    }

    /// Waits until no restore fences the span, for as long as a poll waits for its shard.
    pub(super) async fn await_restores(&self, span: &Span) -> Result<(), Status> {
        let (range, give_up) = (span.range(), Instant::now() + RETRY_TIME);
        while self.cluster.book.restore_fence.blocks_scan(&range) {
            if Instant::now() >= give_up {
                return Err(Status::unavailable("the restore of these keys is unfinished; resume the watch later"));
            }
            sleep(MAX_BACKOFF).await;
        }
        Ok(())
    }

    async fn at_shard(&self, mut poll: Poll, server: Option<NodeId>) -> Result<Polled, Status> {
        let (Span { start, .. }, router) = (poll.cursor.span(), &self.cluster.router);
        let (give_up, mut backoff) = (Instant::now() + poll.wait + RETRY_TIME, BACKOFF.build());
        let mut reason = "its replicas are unknown".to_owned();
        let mut nodes = candidates(server, router.here(&start));
        while Instant::now() < give_up {
            for node in nodes {
                match self.at_node(node, &poll).await {
                    Ok(polled) => return Ok(polled),
                    Err(status) => status.message().clone_into(&mut reason),
                }
                poll.wait = Duration::ZERO;
                router.forget(&start);
            }
            let delay = backoff.next().unwrap_or(MAX_BACKOFF);
            sleep(delay).await;
            // A local replica that was removed while this node was down knows only former members.
            let here = router.here(&start);
            let indexed = if here.is_none() || delay > FIRST_BACKOFF { router.indexed(&start).await } else { None };
            nodes = candidates(None, here.into_iter().chain(indexed));
        }
        Err(Status::unavailable(format!(
            "cannot read the changes of the shard of key \"{}\": {reason}",
            printable(&start)
        )))
    }

    async fn search_history(&self, poll: &Poll, grace: Duration) -> Option<Polled> {
        let give_up = Instant::now() + grace;
        let search = |node| async move {
            loop {
                match self.at_node(node, poll).await {
                    Ok(polled) if polled.cursor != poll.cursor => return Ok(polled),
                    Err(_) if Instant::now() < give_up => sleep(MAX_BACKOFF).await,
                    _ => return Err(()),
                }
            }
        };
        let (book, me) = (&self.cluster.book, self.cluster.book.me());
        let nodes = book.nodes().into_iter().map(|entry| NodeId(entry.node));
        let nodes = nodes.filter(|node| *node != me && !book.is_fenced(*node)).chain([me]);
        let searches: Vec<_> = nodes.map(|node| Box::pin(search(node))).collect();
        futures::future::select_ok(searches).await.ok().map(|(polled, _)| polled)
    }

    async fn at_node(&self, node: NodeId, poll: &Poll) -> Result<Polled, Status> {
        let (sent, limit) =
            (Instant::now(), poll.wait + if poll.bulk { BULK_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT });
        let page = Box::pin(async {
            if node == self.cluster.book.me() {
                return self.serve(poll).await;
            }
            let mut client = self.cluster.lines.feed(node).map_err(|error| Status::unavailable(error.to_string()))?;
            Ok(client.poll(poll.encode()).await?.into_inner())
        });
        let late = |_| Status::unavailable(format!("{node} did not respond within {limit:?}"));
        Polled::decode(timeout(limit, page).await.map_err(late)??, node, sent)
    }
}

/// The nodes with a data replica, each once, the most likely first.
fn candidates(server: Option<NodeId>, routes: impl IntoIterator<Item = ShardRoute>) -> Vec<NodeId> {
    let mut nodes: Vec<_> = server.into_iter().collect();
    for ShardRoute { mut replicas, leader, .. } in routes {
        replicas.retain(|replica| !replica.witness && !nodes.contains(&NodeId(replica.node)));
        replicas.sort_by_key(|replica| replica.node != leader);
        nodes.extend(replicas.iter().map(|replica| NodeId(replica.node)));
    }
    nodes
}
