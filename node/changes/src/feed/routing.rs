//! Finds the node that can serve a poll. Polls have no effect, so any failure is retried.

use std::time::Duration;

use thermocline_engine::KeyRange;
use thermocline_kv::{Access, Attempts, Context, ErrorKind, Result, delay, printable};
use thermocline_proto::replica::v1::FeedStep;
use thermocline_shard::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::{Feed, Poll, Polled};
use crate::calls::unavailable;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time for an attempt, beyond its wait.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const BULK_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

impl Feed {
    /// Polls the shard of the cursor's first key, at `server` first.
    ///
    /// A replica that has joined or restarted lacks earlier changes. A bulk poll then searches the other nodes, and waits up to
    /// `grace` for those that are down. It reports a range as missing only after that, and only in a page without changes.
    pub(crate) async fn read(&self, poll: Poll, server: Option<NodeId>, grace: Duration) -> Result<Polled> {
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

    /// Any data replica can serve a poll. The leader has a change first, so a local follower comes last in each round.
    async fn at_shard(&self, mut poll: Poll, mut server: Option<NodeId>) -> Result<Polled> {
        let (keys, context) = (KeyRange::single(&poll.cursor.span().start), Context::default());
        let mut attempts = Attempts::new(self.store.dispatcher().router(), &context, &keys, Access::Read);
        let (me, mut failed_here) = (self.cluster.book.me(), false);
        let mut cause = ErrorKind::Unavailable.error("its replicas are unknown");
        loop {
            let local = self.cluster.host.owner(keys.start());
            let node = match server.take().or_else(|| local.as_ref()?.replica().leader_node()) {
                Some(node) if node == me && !failed_here => Some(me),
                preferred => attempts.next_node(preferred).await.ok().or_else(|| local.map(|_| me)),
            };
            if let Some(node) = node {
                match self.at_node(node, &poll).await {
                    Ok(polled) => return Ok(polled),
                    Err(error) => cause = ErrorKind::Unavailable.error(error.message()),
                }
                failed_here |= node == me;
                poll.wait = Duration::ZERO;
            }
            // The scope keeps the delay from being taken for that of a transaction.
            delay::scope(attempts.retry(cause.clone().without_effect())).await.map_err(|_| {
                let key = printable(keys.start());
                ErrorKind::Unavailable.error(format!("cannot read the changes of the shard of key \"{key}\": {cause}"))
            })?;
        }
    }

    async fn search_history(&self, poll: &Poll, grace: Duration) -> Option<Polled> {
        let give_up = Instant::now() + grace;
        let search = |node| async move {
            loop {
                match self.at_node(node, poll).await {
                    Ok(polled) if polled.cursor != poll.cursor => return Ok(polled),
                    Err(_) if Instant::now() < give_up => sleep(RETRY_PAUSE).await,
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

    async fn at_node(&self, node: NodeId, poll: &Poll) -> Result<Polled> {
        let (sent, limit) =
            (Instant::now(), poll.wait + if poll.bulk { BULK_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT });
        let page = Box::pin(async {
            if node == self.cluster.book.me() {
                return self.serve(poll).await;
            }
            let mut client = self.cluster.lines.feed(node).map_err(unavailable)?;
            Ok(client.poll(poll.encode()).await?.into_inner())
        });
        let late = |_| ErrorKind::Unavailable.error(format!("{node} did not respond within {limit:?}"));
        Polled::decode(timeout(limit, page).await.map_err(late)??, node, sent)
    }
}
