//! `import --follow`: the cluster as a replica of a Redis server, until an interrupt.
//!
//! The `link` receives a snapshot, and spools the later writes in a `backlog`. The `snapshot` is loaded like an RDB file. Each
//! write is then translated, staged in the `mirror`, and applied by a `lane` through the Redis port. Whenever the
//! stream cannot make the cluster right, a new snapshot does.

mod backlog;
mod cutover;
mod deadlines;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod imported;
mod lane;
mod link;
mod mirror;
mod monitor;
mod port;
mod position;
mod protocol;
mod reread;
mod round;
mod scope;
mod scratch;
mod snapshot;
#[cfg(test)]
mod testing;
mod translate;
mod write;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_client::Client;
use thermocline_structures::keys;

pub use self::monitor::{Monitor, Phase, Status};
use self::{
    deadlines::Deadlines,
    error::{Error, Result},
    imported::Imported,
    lane::{Lanes, MARKER_NAME},
    link::{Feed, Link, Offer},
    mirror::{Clock, Ledger, Mirror},
    port::Port,
    round::{Capacity, Round},
    scope::Scope,
    translate::{Step, translate},
};
use super::{
    Server, check_servers, inventory::Inventory, selection, server::Connection, warn_of_layout, warn_of_unselected,
};
use crate::{
    error::TransferError,
    import::{pipeline::Import, redis_keys::key_label},
};

/// How soon an idle import notices an interrupt.
const IDLE_WAIT: Duration = Duration::from_millis(100);
const PROBE_TTL_SECONDS: u32 = 600;

/// The settings of [`Follow`] besides those of every import.
pub struct FollowOptions {
    /// The server to replicate.
    pub from: Server,
    /// Redis ports of the cluster. The next one is used when a connection fails.
    pub to: Vec<Server>,
    /// Receives the database that the URL of `from` selects.
    pub to_database: Option<u8>,
    /// Bounds a connect, and the wait for the source after an interrupt.
    pub timeout: Duration,
    /// The disk space for writes that are not applied yet.
    pub spool_limit: u64,
    /// Also deletes the keys that it has not imported, if the source lacks them.
    pub deletes_extra: bool,
    /// Distinguishes this import from others. It must be random.
    pub id: u64,
}

/// The result of an import that has followed its source to the end.
#[derive(Debug)]
pub struct Cutover {
    /// The source's commands that were applied after a snapshot.
    pub writes: u64,
    /// Empty if the cluster equals the source.
    pub differences: Vec<String>,
}

/// The replication of one server.
pub struct Follow {
    import: Import,
    client: Client,
    link: Link,
    mirror: Mirror,
    deletes_extra: bool,
    is_cluster_node: bool,
    writes: u64,
    /// The writes that were not deletions.
    updates: u64,
}

impl Follow {
    /// Checks both servers, and imports nothing. `client` loads the snapshots.
    pub async fn connect(import: Import, client: Client, options: FollowOptions) -> Result<Self, TransferError> {
        let FollowOptions { from, to, to_database, timeout, spool_limit, deletes_extra, id } = options;
        let scope =
            Scope { prefix: import.prefix.clone(), selected: selection(from.database, to_database, &import.prefix)? };
        let (source, target) = (from.connect(timeout).await?, connect_to_any(&to, timeout).await?);
        let asked_ms = (import.clock)() as i64;
        let source_info = source.info().await.map_err(|failure| cannot_follow(&failure))?;
        let target_info = target.info().await?;
        check_servers(&source_info, &target_info)?;
        check_no_eviction(&target_info).map_err(TransferError::Usage)?;
        let inventory = Inventory::parse(&source_info);
        let is_cluster_node = inventory.as_ref().is_some_and(|inventory| inventory.is_cluster_node);
        if is_cluster_node && deletes_extra {
            return Err(TransferError::Usage(
                "--delete-extra would delete the keys of the source's other primaries".to_owned(),
            ));
        }
        warn_of_layout(&import.tally, is_cluster_node, scope.selected, to_database);
        if let Some((inventory, (from, _))) = inventory.zip(scope.selected) {
            warn_of_unselected(&import.tally, &inventory, from);
        }
        let stem = [&import.prefix[..], format!("{MARKER_NAME}{id:016x}:").as_bytes()].concat();
        Box::pin(check_same_cluster(&target, &client, stem.clone().into())).await?;

        let ((seconds, micros),): ((i64, i64),) = target.query(redis::pipe().cmd("TIME")).await?;
        let clock = Clock { local: import.clock, offset_ms: seconds * 1000 + micros / 1000 - (import.clock)() as i64 };
        let source_ms = position::time_ms(&source_info).unwrap_or(asked_ms);
        let source_clock = Clock { local: import.clock, offset_ms: source_ms - asked_ms };
        let servers: Arc<[Server]> = to.into();
        let port = || Port::new(Arc::clone(&servers), timeout, import.patience);
        let capacity = Capacity { lanes: import.concurrency.max(1), block_writes: import.batch_records.max(1) };
        let deadlines = Deadlines::new(import.patience.as_millis().try_into().unwrap_or(u64::MAX)).map_err(stopped)?;
        let mirror = Mirror {
            scope,
            port: port(),
            lanes: Lanes::new(capacity, &stem, port),
            ledger: Arc::new(Mutex::new(Ledger { imported: Imported::new().map_err(stopped)?, deadlines })),
            clock,
            source_clock,
            tally: import.tally.clone(),
            staged: Round::default(),
            libraries: BTreeSet::new(),
            next_review_ms: 0,
            resyncs_on_failure: false,
            has_dropped_ids: false,
        };
        let (interrupt, tally) = (import.interrupt.clone(), import.tally.clone());
        let link = Link { source: Arc::new(from), timeout, spool_limit, interrupt, tally, monitor: Monitor::default() };
        Ok(Self { import, client, link, mirror, deletes_extra, is_cluster_node, writes: 0, updates: 0 })
    }

    /// Shows the progress of [`run`](Self::run).
    pub fn monitor(&self) -> Monitor {
        self.link.monitor.clone()
    }

    /// Replicates until the interrupt, and then up to the source's offset at that time.
    pub async fn run(mut self) -> Result<Cutover, TransferError> {
        Box::pin(self.warn_of_other_keys()).await.map_err(stopped)?;
        let offer = Box::pin(self.link.request_snapshot()).await.map_err(|error| cannot_follow(&error))?;
        let replicated = Box::pin(self.replicate(offer)).await;
        let closed =
            if matches!(replicated, Err(Error::Unavailable(_))) { Ok(()) } else { Box::pin(self.mirror.close()).await };
        let mut differences = replicated.and_then(|differences| closed.map(|()| differences)).map_err(stopped)?;
        let counts = self.import.tally.counts();
        if counts.skipped + counts.altered > 0 {
            differences.push("the warnings name data that was skipped or altered".to_owned());
        }
        Ok(Cutover { writes: self.writes, differences })
    }

    async fn warn_of_other_keys(&mut self) -> Result<()> {
        for (_, database) in self.mirror.scope.databases() {
            if !self.is_cluster_node
                && let Some(key) = self.mirror.scan(database, 0).await?.1.first()
            {
                let fate = if self.deletes_extra { "are deleted" } else { "stay, unless you pass --delete-extra" };
                let example = key_label(database.into(), &key.name);
                self.import.tally.warn(&format!(
                    "the cluster already has keys, such as {example}; those that the source lacks {fate}"
                ));
                break;
            }
        }
        Ok(())
    }

    async fn replicate(&mut self, first: Offer) -> Result<Vec<String>> {
        let mut offer = Some(first);
        loop {
            let (snapshot, mut feed) = Box::pin(self.link.synchronize(offer)).await?;
            match Box::pin(self.follow(snapshot, &mut feed)).await {
                Err(Error::Resync(reason)) => self.import.tally.warn(&format!("{reason}; loading a new snapshot")),
                ended => return ended,
            }
            offer = feed.close().await;
        }
    }

    async fn follow(&mut self, snapshot: std::fs::File, feed: &mut Feed) -> Result<Vec<String>> {
        Box::pin(self.load(snapshot, feed)).await?;
        self.mirror.review().await?;
        self.mirror.release_far().await?;
        self.link.monitor.update(|status| status.phase = Phase::Following);
        while !self.import.interrupt.asked() {
            self.advance(feed, u64::MAX).await?;
        }
        Box::pin(self.cut_over(feed)).await
    }

    /// Applies one round of the transactions that start before the offset `limit`. Returns whether any had arrived.
    async fn advance(&mut self, feed: &mut Feed, limit: u64) -> Result<bool> {
        feed.check_current()?;
        let start = feed.decoder.offset();
        // The writes before a command that cannot be applied are still made.
        let staged = Box::pin(self.stage(feed, limit)).await;
        if matches!(staged, Ok(()) | Err(Error::Command { .. })) {
            Box::pin(self.mirror.apply()).await?;
        }
        staged?;
        feed.acknowledge();
        Box::pin(self.mirror.review()).await?;
        let has_released = Box::pin(self.mirror.release_far()).await?;
        let has_advanced = feed.decoder.offset() > start;
        if !has_advanced && !has_released {
            feed.wait(IDLE_WAIT).await?;
        }
        Ok(has_advanced)
    }

    async fn stage(&mut self, feed: &mut Feed, limit: u64) -> Result<()> {
        let capacity = self.mirror.lanes.capacity;
        for _ in 0..capacity.writes() {
            if feed.decoder.offset() >= limit || self.mirror.staged.fills(capacity) {
                break;
            }
            let Some(commands) = feed.next_transaction()? else { break };
            let (mut transaction, now_ms) = (Vec::new(), self.mirror.clock.now_ms());
            for command in &commands {
                let steps = translate(&self.mirror.scope, command, now_ms)?;
                self.writes += u64::from(!steps.is_empty());
                self.updates += u64::from(!steps.iter().all(Step::may_be_expiry));
                transaction.extend(steps);
            }
            self.mirror.stage(transaction).await?;
        }
        Ok(())
    }
}

fn stopped(cause: Error) -> TransferError {
    TransferError::Follow { cause: cause.into() }
}

fn cannot_follow(cause: &dyn std::error::Error) -> TransferError {
    TransferError::Usage(format!(
        "{cause}; --follow needs the commands PSYNC, REPLCONF and INFO, which managed services often deny. Instead, stop the \
         source's writers, and import without --follow, or import an RDB file"
    ))
}

/// A later write would create an evicted key again, with only a part of its value.
fn check_no_eviction(target_info: &str) -> Result<(), String> {
    if target_info
        .lines()
        .filter_map(|line| line.strip_prefix("maxmemory_policy:"))
        .all(|policy| policy == "noeviction")
    {
        return Ok(());
    }
    Err("--follow needs a cluster that evicts no keys; set spec.eviction after the cutover".to_owned())
}

async fn connect_to_any(servers: &[Server], timeout: Duration) -> Result<Connection, TransferError> {
    let mut connected = Err(TransferError::Usage("--to needs an address".to_owned()));
    for server in servers {
        connected = server.connect(timeout).await;
        if connected.is_ok() {
            break;
        }
    }
    connected
}

/// The snapshot and the stream take different ports, which the options could give to different clusters.
async fn check_same_cluster(target: &Connection, client: &Client, probe: Bytes) -> Result<(), TransferError> {
    target.query::<()>(redis::pipe().cmd("SET").arg((probe.as_ref(), "", "EX", PROBE_TTL_SECONDS))).await?;
    let found = client.get(keys::stored(0, &probe)).await;
    target.query::<()>(redis::pipe().cmd("DEL").arg(probe.as_ref())).await?;
    found?.map(drop).ok_or_else(|| TransferError::Usage("--to and --endpoints must name the same cluster".to_owned()))
}
