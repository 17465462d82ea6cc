//! `thermocline.v1.Statistics`: the engine's statistics as a message, on the admin port.

use std::sync::Arc;
use std::time::Duration;

use thermocline_cluster::Cluster;
use thermocline_engine::LsmStats;
use thermocline_proto::v1;
use thermocline_proto::v1::statistics_server::Statistics;
use tonic::{Request, Response};

use super::{Answer, LIMITS};
use crate::admission::AdmissionPool;
use crate::facade::Facade;
use crate::service::{convert, deadline, status};

/// Reports the statistics of one node.
pub struct StatisticsService {
    facade: Arc<Facade>,
    calls: AdmissionPool,
}

impl StatisticsService {
    /// The service over a node.
    pub fn new(facade: Arc<Facade>) -> Self {
        Self { facade, calls: AdmissionPool::new(LIMITS) }
    }
}

#[tonic::async_trait]
impl Statistics for StatisticsService {
    async fn get_statistics(&self, request: Request<v1::GetStatisticsRequest>) -> Answer<v1::NodeStatistics> {
        let facade = Arc::clone(&self.facade);
        let collected = self.calls.run(0, deadline::of(request.metadata()), move || collect(&facade)).await;
        collected.map(Response::new).map_err(|error| status::of_admission(&error))
    }
}

/// Blocks, because the engine reads table properties from its files.
fn collect(facade: &Facade) -> v1::NodeStatistics {
    let stats = facade.engine.stats();
    let v1::NodeStatus { operations, row_cache, block_cache, .. } = convert::status(&stats, false);
    let traffic = facade.metrics.traffic();
    let tiers = facade.engine.lsm_stats().into_iter().zip(&stats.tiers);
    v1::NodeStatistics {
        uptime_ms: convert::millis(facade.started.elapsed()),
        operations,
        client_writes: facade.client_writes(&stats),
        received_bytes: traffic.received_bytes(),
        sent_bytes: traffic.sent_bytes(),
        wal_bytes: stats.wal_bytes,
        row_cache,
        block_cache,
        tiers: tiers.map(|(lsm, report)| tier(lsm, report.backlog.pending_bytes)).collect(),
        bandwidths: facade.cluster.as_deref().map(bandwidths).unwrap_or_default(),
    }
}

fn bandwidths(cluster: &Cluster) -> Vec<v1::PeerBandwidth> {
    let links = cluster.copies.bandwidths.all().into_iter().map(|(node, link)| v1::PeerBandwidth {
        node: node.0,
        bytes_per_second: link.bytes_per_second,
        lower_bound: link.is_lower_bound,
    });
    links.collect()
}

fn tier(lsm: LsmStats, pending_compaction_bytes: u64) -> v1::TierStatistics {
    v1::TierStatistics {
        name: lsm.tier,
        files_per_level: lsm.files_per_level,
        sst_bytes: lsm.sst_bytes,
        flushes: lsm.flushes,
        compactions: lsm.compactions.count,
        compaction_micros: micros(lsm.compactions.time),
        compaction_read_bytes: lsm.compactions.read_bytes,
        compaction_written_bytes: lsm.compactions.written_bytes,
        pending_compaction_bytes,
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
