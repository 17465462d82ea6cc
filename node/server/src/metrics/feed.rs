//! Metrics of watches and of the archive.

use std::sync::{Arc, Weak};

use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, Opts, PullingGauge, Registry};
use thermocline_changes::{ArchiveMetrics, WatchMetrics};
use thermocline_shard::feed::Journal;

use super::{ARCHIVE_VALUES, Definition, WATCH_STREAMS, registered};

pub(super) fn register(registry: &Registry) -> prometheus::Result<(WatchMetrics, ArchiveMetrics)> {
    let counter = |definition: Definition| registered(registry, IntCounter::new(definition.name, definition.help)?);
    let gauge = |definition: Definition| registered(registry, Gauge::new(definition.name, definition.help)?);
    let watch = WatchMetrics {
        streams: registered(registry, IntGauge::new(WATCH_STREAMS.name, WATCH_STREAMS.help)?)?,
        events: counter(super::WATCH_EVENTS)?,
        resyncs: counter(super::WATCH_RESYNCS)?,
        journal: Arc::default(),
    };
    let of_journal = |definition: Definition, bytes: fn(&Journal) -> f64| {
        let journal = Arc::clone(&watch.journal);
        let read = move || journal.get().and_then(Weak::upgrade).as_deref().map_or(0.0, bytes);
        registered(registry, PullingGauge::new(definition.name, definition.help, Box::new(read))?)
    };
    of_journal(super::FEED_BUFFER, |journal| journal.buffer_bytes() as f64)?;
    of_journal(super::BACKUP_SPOOL, |journal| journal.retention().map_or(0, |kept| kept.spool().bytes()) as f64)?;
    let values = IntCounterVec::new(Opts::new(ARCHIVE_VALUES.name, ARCHIVE_VALUES.help), ARCHIVE_VALUES.labels)?;
    let values = registered(registry, values)?;
    let archive = ArchiveMetrics {
        lag: gauge(super::ARCHIVE_LAG)?,
        spool: gauge(super::ARCHIVE_SPOOL)?,
        spool_limit: gauge(super::ARCHIVE_SPOOL_LIMIT)?,
        shipped: counter(super::ARCHIVE_SHIPPED)?,
        resyncs: counter(super::ARCHIVE_RESYNCS)?,
        errors: counter(super::ARCHIVE_ERRORS)?,
        archived: values.with_label_values(&["archived"]),
        fetched: values.with_label_values(&["fetched"]),
        recalled: values.with_label_values(&["recalled"]),
    };
    Ok((watch, archive))
}
