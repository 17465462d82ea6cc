//! An Active node's side of the archive (docs/layers/archive.md).
//!
//! Each shard's leader runs a `shipper`, which sends the change feed to the Authority layer as `shipments`. `spool` trims the
//! journal behind it. `sweep` replaces `cold` values with stubs, `reader` fetches them back, and `promotion` picks those to store
//! again. `policy` takes the operator's commands. `relink` continues a restored cell.

mod cold;
mod policy;
mod promotion;
mod reader;
mod relink;
mod shipments;
mod shipper;
mod spool;
mod sweep;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use prometheus::{Gauge, IntCounter};
use thermocline_authority_client::{Client, Error};
use thermocline_cluster::Cluster;
use thermocline_kv::{ErrorKind, KvError, Result};
use thermocline_node_config::ArchiveConfig;
use thermocline_proto::v1::ArchivePolicy;
use thermocline_shard::ShardId;
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::reader::Reader;
use self::shipper::LedShard;
use crate::feed::Feed;

/// The shards of a node that ship a page at the same time.
const CONCURRENT_SHIPMENTS: usize = 4;

#[derive(Debug, Clone)]
pub struct ArchiveMetrics {
    pub lag: Gauge,
    pub spool: Gauge,
    pub spool_limit: Gauge,
    pub shipped: IntCounter,
    pub resyncs: IntCounter,
    pub errors: IntCounter,
    pub archived: IntCounter,
    pub fetched: IntCounter,
    pub recalled: IntCounter,
}

pub struct Archiver {
    cluster: Arc<Cluster>,
    feed: Feed,
    authority: Client,
    reader: Arc<Reader>,
    metrics: ArchiveMetrics,
    policy: watch::Sender<ArchivePolicy>,
    led: Mutex<BTreeMap<ShardId, Arc<LedShard>>>,
    shipping: Semaphore,
}

impl Archiver {
    /// Links a store to its archive. Nothing is dialled yet.
    pub fn new(config: &ArchiveConfig, feed: Feed, metrics: ArchiveMetrics) -> Result<Arc<Self>, Error> {
        let dialer = feed.cluster.lines.dialer().expecting(&[thermocline_security::MemberRole::Validator]);
        let authority = Client::new(&config.cell, &config.validators, &dialer)?;
        let reader = Arc::new(Reader::new(authority.clone(), metrics.clone()));
        feed.store.set_archive(Arc::<Reader>::clone(&reader));
        Ok(Arc::new(Self {
            cluster: Arc::clone(&feed.cluster),
            feed,
            authority,
            reader,
            metrics,
            policy: watch::Sender::default(),
            led: Mutex::default(),
            shipping: Semaphore::new(CONCURRENT_SHIPMENTS),
        }))
    }

    /// Starts the background work.
    pub fn run(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let archiver = Arc::clone(self);
        let work = self.cluster.host.upkeep().clone().go_on("archive", move || Arc::clone(&archiver).work().boxed());
        tasks.spawn(stop.clone().run_until_cancelled_owned(work).map(drop));
    }

    async fn work(self: Arc<Self>) {
        tokio::join!(
            self.ship_led_shards(),
            self.sync_spool(),
            self.trim_spool(),
            self.follow_policy(),
            self.promote()
        );
    }

    fn led_shards(&self) -> Vec<Arc<LedShard>> {
        self.led.lock().values().cloned().collect()
    }

    /// The positions up to which the archive has a span's changes.
    async fn confirmed(&self, span: &Span) -> Result<Cursor> {
        Ok(self.confirmed_and_floor(span).await?.0)
    }

    /// The version floor is 0 unless the cell was restored from another cluster's.
    async fn confirmed_and_floor(&self, span: &Span) -> Result<(Cursor, u64)> {
        let answer = self.authority.positions_and_floor(span.start.clone(), span.end.clone()).await;
        let (positions, floor) = answer.map_err(|error| self.failed(&error))?;
        let mut cursor = Cursor::new(span.clone(), UNSYNCED);
        for part in positions {
            if let Some(span) = Span::new(&part.start, &part.end) {
                cursor.set(&span, part.position);
            }
        }
        Ok((cursor, floor))
    }

    fn failed(&self, error: &Error) -> KvError {
        self.metrics.errors.inc();
        ErrorKind::Unavailable.error(error.to_string())
    }
}
