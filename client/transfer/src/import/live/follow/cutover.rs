//! The end of replication: applies the source's last writes, and compares the cluster with it.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Follow, check_no_eviction,
    error::{Error, Result},
    link::Feed,
    monitor::Phase,
    position::Position,
};
use crate::{import::redis_keys::key_label, text::count};

/// The source must take no write for at least this long.
const QUIET_TIME: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl Follow {
    /// Returns the differences between the cluster and the source.
    pub(super) async fn cut_over(&mut self, feed: &mut Feed) -> Result<Vec<String>> {
        let (first, quiet_until) = (self.position(feed).await?, Instant::now() + QUIET_TIME);
        self.apply_until(feed, first.offset).await?;
        self.link.monitor.update(|status| status.phase = Phase::Comparing);
        let (mut differences, updates) = (Vec::from_iter(Box::pin(self.reread()).await?), self.updates);
        // Keys may have expired before they were reread.
        let position = self.position(feed).await?;
        self.apply_until(feed, position.offset).await?;
        differences.extend(self.compare(&position).await?);

        sleep_until(quiet_until).await;
        let last = self.position(feed).await?;
        self.apply_until(feed, last.offset).await?;
        // The offset alone shows nothing: an idle source still sends heartbeats, and deletes the keys that expire.
        if self.updates > updates {
            differences.push("the source still takes writes; stop its writers, and import again".to_owned());
        }
        Ok(differences)
    }

    async fn apply_until(&mut self, feed: &mut Feed, offset: u64) -> Result<()> {
        while feed.decoder.offset() < offset {
            self.advance(feed, offset).await?;
        }
        Ok(())
    }

    /// The source's current position in this feed. While it is unknown, what has arrived is applied.
    async fn position(&mut self, feed: &mut Feed) -> Result<Position> {
        let give_up = Instant::now() + self.link.timeout;
        loop {
            let cause = match Box::pin(self.read_position()).await {
                Ok(position) if feed.has_id(&position.id) => return Ok(position),
                Ok(_) => "its replication id has changed".to_owned(),
                Err(cause) => cause,
            };
            let (received, is_last) = (feed.received(), Instant::now() >= give_up);
            while self.advance(feed, received).await? {}
            if is_last {
                return Err(Error::Position(cause));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn read_position(&self) -> Result<Position, String> {
        let connection = self.link.source.connect(self.link.timeout).await.map_err(|error| error.to_string())?;
        let info = connection.info().await.map_err(|error| error.to_string())?;
        Position::parse(&info).ok_or_else(|| "INFO does not show it".to_owned())
    }

    /// Counts the keys at the offset of `position`. The holds keep every key that the source counts, so the numbers must be equal.
    async fn compare(&mut self, position: &Position) -> Result<Vec<String>> {
        let (mut differences, scope) = (Vec::new(), self.mirror.scope.clone());
        for database in position.keys.keys().filter(|from| scope.selected.is_none() && scope.database(**from).is_none())
        {
            differences.push(format!("database {database} of the source was left out"));
        }
        for (from, to) in scope.databases() {
            let expected = position.keys.get(&from).copied().unwrap_or(0);
            if scope.prefix.is_empty() && self.mirror.count(to).await? == expected {
                continue;
            }
            let census = Box::pin(self.mirror.sweep(to, false)).await?;
            if census.imported != expected {
                let (found, expected) = (count(census.imported), count(expected));
                differences.push(format!("database {to} has {found} of the source's keys instead of {expected}"));
            }
            // The other primaries of a Redis Cluster share the databases.
            if let Some(key) = census.first_other.filter(|_| !self.is_cluster_node) {
                let (others, example) = (count(census.others), key_label(to.into(), &key.name));
                differences.push(format!("the cluster has keys that the source lacks: {others}, such as {example}"));
            }
        }
        let memory: String = self.mirror.port.request(0, &["INFO".into(), "memory".into()]).await?;
        differences.extend(check_no_eviction(&memory).err());
        // The last check that no hold has run out.
        self.mirror.next_review_ms = 0;
        self.mirror.review().await?;
        Ok(differences)
    }
}
