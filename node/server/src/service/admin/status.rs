//! The Status stream: the state now, then at every change, at most one message per interval.
//!
//! Figures move with every request, so under load there is one message per interval. What an operator acts on (health,
//! policy, tier settings, moves) wakes the stream at once where the interval has passed. An idle node still speaks
//! every few seconds: silence means that it is lost.

use std::sync::Arc;
use std::time::Duration;

use futures::{TryStreamExt, stream};
use thermocline_proto::{IO_MEASURE_METADATA, IO_SATURATION, v1};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::MessageStream;
use crate::facade::Facade;
use crate::health::NodeHealth;
use crate::metrics::NodeMetrics;
use crate::service::Rejection;

const LEAST_INTERVAL_MS: u32 = 100;
const DEFAULT_INTERVAL_MS: u32 = 1000;
const MOST_INTERVAL_MS: u32 = 60_000;
/// The longest silence of a node that lives. Well under the time after which silence counts as loss.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(5);

/// Checks the request and begins the stream.
pub(super) fn start(
    facade: Arc<Facade>,
    request: &v1::StatusRequest,
    stop: CancellationToken,
) -> Result<MessageStream<v1::NodeStatus>, Rejection> {
    let watcher = Watcher {
        interval: interval(request.interval_ms)?,
        once: request.once,
        health: facade.health.subscribe(),
        changes: facade.changes.subscribe(),
        facade,
        stop,
        last: None,
        told_the_end: false,
    };
    let messages = stream::unfold(Some(watcher), |watcher| async move {
        let mut watcher = watcher?;
        let message = watcher.next().await?;
        // Of a node that stops the last word is one, though its figures go on changing.
        let ended = watcher.once || watcher.told_the_end || message.is_err();
        Some((message, (!ended).then_some(watcher)))
    });
    Ok(Box::pin(messages))
}

/// Reports I/O saturation instead of utilization to a caller that asks for it.
pub(super) fn with_io_measure(
    statuses: MessageStream<v1::NodeStatus>,
    metadata: &MetadataMap,
    metrics: Arc<NodeMetrics>,
) -> MessageStream<v1::NodeStatus> {
    if metadata.get(IO_MEASURE_METADATA).is_none_or(|measure| measure != IO_SATURATION) {
        return statuses;
    }
    Box::pin(statuses.map_ok(move |mut status| {
        if let Some(load) = &mut status.load {
            load.io_percent = metrics.resources.io_saturation.get() * 100.0;
        }
        status
    }))
}

pub(crate) fn interval(milliseconds: u32) -> Result<Duration, Rejection> {
    let milliseconds = match milliseconds {
        0 => DEFAULT_INTERVAL_MS,
        LEAST_INTERVAL_MS..=MOST_INTERVAL_MS => milliseconds,
        other => {
            return Err(Rejection::Unknown {
                field: "interval_ms".to_owned(),
                actual: other.to_string(),
                allowed: format!("{LEAST_INTERVAL_MS} to {MOST_INTERVAL_MS}, or 0 for {DEFAULT_INTERVAL_MS}"),
            });
        }
    };
    Ok(Duration::from_millis(u64::from(milliseconds)))
}

struct Watcher {
    facade: Arc<Facade>,
    interval: Duration,
    once: bool,
    health: watch::Receiver<NodeHealth>,
    changes: watch::Receiver<u64>,
    stop: CancellationToken,
    last: Option<(Instant, v1::NodeStatus)>,
    told_the_end: bool,
}

impl Watcher {
    /// The next message; `None` ends the stream, after the state at the end was told.
    async fn next(&mut self) -> Option<Result<v1::NodeStatus, Status>> {
        loop {
            let stopping = self.stop.is_cancelled();
            if let (Some((sent, _)), false) = (&self.last, stopping) {
                let earliest = *sent + self.interval;
                self.stop.clone().run_until_cancelled(sleep_until(earliest)).await;
            }
            self.health.mark_unchanged();
            self.changes.mark_unchanged();
            let now = Instant::now();
            let mut status = match self.facade.status().await {
                Ok(status) => status,
                Err(error) => return Some(Err(Status::unavailable(error.to_string()))),
            };
            let passing = Passing::take(&mut status);
            let is_told =
                self.last.as_ref().is_some_and(|(sent, told)| now.duration_since(*sent) < HEARTBEAT && *told == status);
            if !is_told {
                self.last = Some((now, status.clone()));
                self.told_the_end = stopping;
                passing.put_back(&mut status);
                return Some(Ok(status));
            }
            if stopping {
                return None;
            }
            let next_look = now + self.interval;
            tokio::select! {
                () = sleep_until(next_look) => {}
                _ = self.health.changed() => {}
                _ = self.changes.changed() => {}
                () = self.stop.cancelled() => {}
            }
        }
    }
}

/// What of a state only says that time passes, and the noise of the system's own figures.
struct Passing {
    uptime_ms: u64,
    disk_latency_micros: u64,
    load: Option<v1::DeviceLoad>,
    round_trips: Vec<v1::RoundTrip>,
    last_classified_ms_ago: Option<u64>,
    /// Of the row cache and the block cache. They follow the resident size.
    cache_capacities: [u64; 2],
}

impl Passing {
    /// Takes it out: two states without it are the same unless something has changed.
    fn take(status: &mut v1::NodeStatus) -> Self {
        Self {
            uptime_ms: std::mem::take(&mut status.uptime_ms),
            disk_latency_micros: std::mem::take(&mut status.disk_latency_micros),
            load: status.load.take(),
            round_trips: std::mem::take(&mut status.round_trips),
            last_classified_ms_ago: status.mover.as_mut().and_then(|mover| mover.last_classified_ms_ago.take()),
            cache_capacities: [&mut status.row_cache, &mut status.block_cache]
                .map(|cache| cache.as_mut().map_or(0, |cache| std::mem::take(&mut cache.capacity_bytes))),
        }
    }

    fn put_back(self, status: &mut v1::NodeStatus) {
        let Self { uptime_ms, disk_latency_micros, load, round_trips, last_classified_ms_ago, cache_capacities } = self;
        for (cache, bytes) in [&mut status.row_cache, &mut status.block_cache].into_iter().zip(cache_capacities) {
            if let Some(cache) = cache {
                cache.capacity_bytes = bytes;
            }
        }
        status.disk_latency_micros = disk_latency_micros;
        (status.uptime_ms, status.load, status.round_trips) = (uptime_ms, load, round_trips);
        if let Some(mover) = &mut status.mover {
            mover.last_classified_ms_ago = last_classified_ms_ago;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_out_of_bounds_is_refused_and_zero_is_a_second() {
        assert_eq!(interval(0), Ok(Duration::from_secs(1)));
        assert_eq!(interval(100), Ok(Duration::from_millis(100)));
        for bad in [1, 99, 60_001] {
            assert!(interval(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn time_and_load_alone_are_no_change_and_are_told_with_one() {
        let told = v1::NodeStatus {
            mover: Some(v1::MoverStatus::default()),
            row_cache: Some(v1::CacheStatus::default()),
            ..v1::NodeStatus::default()
        };
        let later = v1::NodeStatus {
            uptime_ms: 5,
            row_cache: Some(v1::CacheStatus { capacity_bytes: 9, ..v1::CacheStatus::default() }),
            disk_latency_micros: 700,
            load: Some(v1::DeviceLoad::default()),
            round_trips: vec![v1::RoundTrip { node: 2, micros: 90, heard_ms_ago: 700 }],
            mover: Some(v1::MoverStatus { last_classified_ms_ago: Some(3), ..v1::MoverStatus::default() }),
            ..told.clone()
        };
        let mut status = later.clone();
        let passing = Passing::take(&mut status);
        assert_eq!(status, told);
        passing.put_back(&mut status);
        assert_eq!(status, later);
        let mut other = v1::NodeStatus { policy_generation: 1, ..later };
        Passing::take(&mut other);
        assert_ne!(other, told);
    }

    #[tokio::test]
    async fn only_a_caller_that_asks_for_saturation_gets_it() {
        let metrics = NodeMetrics::new().unwrap();
        metrics.resources.io_saturation.set(0.25);
        let mut asking = MetadataMap::new();
        asking.insert(IO_MEASURE_METADATA, IO_SATURATION.parse().unwrap());
        for (metadata, expected) in [(MetadataMap::new(), 100.0), (asking, 25.0)] {
            let load = Some(v1::DeviceLoad { io_percent: 100.0, ..v1::DeviceLoad::default() });
            let statuses = Box::pin(stream::iter([Ok(v1::NodeStatus { load, ..v1::NodeStatus::default() })]));
            let status = with_io_measure(statuses, &metadata, Arc::clone(&metrics)).try_next().await.unwrap();
            assert_eq!(status.unwrap().load.unwrap().io_percent, expected);
        }
    }
}
