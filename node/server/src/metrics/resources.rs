//! Metrics of the node's connections and of its devices' saturation.

use std::sync::atomic::AtomicU64;

use prometheus::{Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use thermocline_changes::{ArchiveMetrics, WatchMetrics};
use thermocline_maintenance::expiry::ExpiryMetrics;
use thermocline_maintenance::scrub::ScrubMetrics;

use super::redis::RedisMetrics;
use super::{
    ACCEPT_ERRORS, BUCKETS, CONNECTIONS, CONNECTIONS_DROPPED, CONNECTIONS_LIMIT, CUT_PAUSE, Definition, EVICTED_KEYS,
    IO_SATURATION, LAST_BACKUP, SecurityMetrics, registered,
};

/// The instruments of all listeners and devices.
#[derive(Debug)]
pub(crate) struct ResourceMetrics {
    /// The latest sample, from 0 to 1.
    pub(crate) io_saturation: Gauge,
    /// The latest sample, for the status.
    pub(crate) network_bytes_per_second: AtomicU64,
    pub(crate) security: SecurityMetrics,
    pub(crate) redis: RedisMetrics,
    pub(crate) watch: WatchMetrics,
    pub(crate) archive: ArchiveMetrics,
    pub(crate) expiry: ExpiryMetrics,
    pub(crate) evicted_keys: IntCounter,
    pub(crate) scrub: ScrubMetrics,
    pub(crate) last_backup: IntGauge,
    pub(crate) cut_pause: Histogram,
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
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = |definition: &Definition| Opts::new(definition.name, definition.help);
        let pauses = HistogramOpts::from(options(&CUT_PAUSE)).buckets(BUCKETS.to_vec());
        let (watch, archive) = super::feed::register(registry)?;
        let (expiry, scrub) = super::maintenance::register(registry)?;
        Ok(Self {
            io_saturation: registered(registry, Gauge::with_opts(options(&IO_SATURATION))?)?,
            network_bytes_per_second: AtomicU64::new(0),
            security: SecurityMetrics::new(registry)?,
            redis: RedisMetrics::new()?,
            watch,
            archive,
            expiry,
            evicted_keys: registered(registry, IntCounter::with_opts(options(&EVICTED_KEYS))?)?,
            scrub,
            last_backup: registered(registry, IntGauge::with_opts(options(&LAST_BACKUP))?)?,
            cut_pause: registered(registry, Histogram::with_opts(pauses)?)?,
            open: registered(registry, IntGaugeVec::new(options(&CONNECTIONS), CONNECTIONS.labels)?)?,
            limit: registered(registry, IntGaugeVec::new(options(&CONNECTIONS_LIMIT), CONNECTIONS_LIMIT.labels)?)?,
            dropped: registered(
                registry,
                IntCounterVec::new(options(&CONNECTIONS_DROPPED), CONNECTIONS_DROPPED.labels)?,
            )?,
            accept_errors: registered(registry, IntCounterVec::new(options(&ACCEPT_ERRORS), ACCEPT_ERRORS.labels)?)?,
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
}
