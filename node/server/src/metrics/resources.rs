//! Metrics of the node's connections and of its devices' saturation.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use thermocline_changes::{ArchiveMetrics, WatchMetrics};
use thermocline_maintenance::expiry::ExpiryMetrics;
use thermocline_maintenance::scrub::ScrubMetrics;

use super::redis::RedisMetrics;
use super::{
    ACCEPT_ERRORS, BUCKETS, CONNECTIONS, CONNECTIONS_DROPPED, CONNECTIONS_LIMIT, CUT_PAUSE, Definition, IO_SATURATION,
    LAST_BACKUP, SecurityMetrics,
};

/// The instruments of all listeners and devices.
#[derive(Debug)]
pub(crate) struct ResourceMetrics {
    /// The latest sample, from 0 to 1.
    pub(crate) io_saturation: Gauge,
    pub(crate) security: SecurityMetrics,
    pub(crate) redis: RedisMetrics,
    pub(crate) watch: WatchMetrics,
    pub(crate) archive: ArchiveMetrics,
    pub(crate) expiry: ExpiryMetrics,
    pub(crate) scrub: ScrubMetrics,
    pub(crate) last_backup: IntGauge,
    pub(crate) cut_pause: Histogram,
    registry: Registry,
    open: IntGaugeVec,
    limit: IntGaugeVec,
    dropped: IntCounterVec,
    accept_errors: IntCounterVec,
}

/// The instruments of one listener.
#[derive(Debug, Clone)]
pub(crate) struct ListenerMetrics {
    pub(crate) listener: &'static str,
    pub(crate) open: IntGauge,
    pub(crate) limit: IntGauge,
    pub(crate) refused: IntCounter,
    pub(crate) evicted: IntCounter,
    pub(crate) handshake_timeouts: IntCounter,
    pub(crate) accept_errors: IntCounter,
}

impl ResourceMetrics {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let options = |definition: &Definition| Opts::new(definition.name, definition.help);
        let registry = Registry::new();
        let (watch, archive) = super::feed::register(&registry)?;
        let (expiry, scrub) = super::maintenance::register(&registry)?;
        Ok(Self {
            io_saturation: Gauge::with_opts(options(&IO_SATURATION))?,
            security: SecurityMetrics::new()?,
            redis: RedisMetrics::new()?,
            watch,
            archive,
            expiry,
            scrub,
            registry,
            last_backup: IntGauge::with_opts(options(&LAST_BACKUP))?,
            cut_pause: Histogram::with_opts(HistogramOpts::from(options(&CUT_PAUSE)).buckets(BUCKETS.to_vec()))?,
            open: IntGaugeVec::new(options(&CONNECTIONS), CONNECTIONS.labels)?,
            limit: IntGaugeVec::new(options(&CONNECTIONS_LIMIT), CONNECTIONS_LIMIT.labels)?,
            dropped: IntCounterVec::new(options(&CONNECTIONS_DROPPED), CONNECTIONS_DROPPED.labels)?,
            accept_errors: IntCounterVec::new(options(&ACCEPT_ERRORS), ACCEPT_ERRORS.labels)?,
        })
    }

    /// Creates the series of a listener.
    pub(crate) fn listener(&self, listener: &'static str) -> ListenerMetrics {
        let dropped = |reason: &'static str| self.dropped.with_label_values(&[listener, reason]);
        ListenerMetrics {
            listener,
            open: self.open.with_label_values(&[listener]),
            limit: self.limit.with_label_values(&[listener]),
            refused: dropped("refused"),
            evicted: dropped("evicted"),
            handshake_timeouts: dropped("handshake_timeout"),
            accept_errors: self.accept_errors.with_label_values(&[listener]),
        }
    }

    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        let collectors: [&dyn Collector; 6] =
            [&self.io_saturation, &self.open, &self.limit, &self.dropped, &self.accept_errors, &self.last_backup];
        collectors
            .into_iter()
            .flat_map(|collector| collector.collect())
            .chain(self.cut_pause.collect())
            .chain(self.security.collect())
            .chain(self.redis.collect())
            .chain(self.registry.gather())
            .collect()
    }
}
