//! Reads predicted keys into the row cache while their device has spare capacity.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::RwLock;
use thermocline_engine::Probe;
use thermocline_shard::waits::{Stage, Wait};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Reader;
use crate::admission::until;

/// The prefetches that a node has at its devices. Further ones are dropped.
const MAX_IN_FLIGHT: usize = 32;
/// A device with a longer backlog gets no prefetches.
const MAX_BACKLOG_SECONDS: f64 = 0.1;

/// The keys that are being prefetched. Removing a key closes its channel.
#[derive(Default)]
pub(super) struct InFlight(RwLock<HashMap<Bytes, watch::Sender<()>>>);

impl InFlight {
    fn try_insert(&self, key: &Bytes) -> bool {
        let mut keys = self.0.write();
        let is_admitted = keys.len() < MAX_IN_FLIGHT && !keys.contains_key(key);
        if is_admitted {
            keys.insert(key.clone(), watch::channel(()).0);
        }
        is_admitted
    }

    fn subscribe(&self, key: &Bytes) -> Option<watch::Receiver<()>> {
        self.0.read().get(key).map(watch::Sender::subscribe)
    }
}

impl Reader {
    /// Starts a prefetch, if this reader measures its devices. Errors are left to the read that needs the key.
    pub(crate) fn prefetch(&self, key: Bytes) {
        if let Some(overflow) = self.overflow.clone()
            && let Ok(Probe::Needs(tier)) = self.engine.prefetch(&key, 0)
            && overflow.prefetches.try_insert(&key)
        {
            let reader = self.clone();
            tokio::spawn(async move {
                reader.prefetch_from(tier, &key).await;
                overflow.prefetches.0.write().remove(&key);
            });
        }
    }

    async fn prefetch_from(&self, mut tier: usize, key: &Bytes) {
        while !self.is_busy(tier) {
            let (engine, bytes, key, ticket) = (self.engine.clone(), key.len(), key.clone(), self.ticket(tier));
            let read = move || ticket.measure(|| engine.prefetch(&key, tier + 1));
            let Ok(Ok(Probe::Needs(slower))) = self.pool.run_on(tier, bytes, None, read).await else { return };
            tier = slower;
        }
    }

    fn is_busy(&self, tier: usize) -> bool {
        self.pool.queue_lengths().nth(tier).is_none_or(|(_, waiting)| waiting > 0)
            || self.backlog(tier).is_some_and(|backlog| backlog.expected_seconds > MAX_BACKLOG_SECONDS)
    }

    pub(super) fn is_prefetching(&self, key: &Bytes) -> bool {
        self.overflow.as_ref().is_some_and(|overflow| overflow.prefetches.0.read().contains_key(key))
    }

    /// Waits for a running prefetch of the key, so that the device reads it only once. Returns whether one has finished.
    pub(super) async fn join_prefetch(&self, key: &Bytes, deadline: Option<Instant>) -> bool {
        let running = self.overflow.as_ref().and_then(|overflow| overflow.prefetches.subscribe(key));
        let Some(mut running) = running else { return false };
        let _reading = Wait::start(Stage::Device);
        until(deadline, running.changed()).await.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetches_in_flight_are_distinct_and_bounded() {
        let in_flight = InFlight::default();
        let admitted: Vec<_> =
            (0..200).filter(|number: &usize| in_flight.try_insert(&Bytes::from((number / 2).to_string()))).collect();
        assert_eq!(admitted, (0..2 * MAX_IN_FLIGHT).step_by(2).collect::<Vec<_>>());
    }
}
