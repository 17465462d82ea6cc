//! Publishes the messages of committed programs and of expired keys, and keeps the cluster's `notify-keyspace-events`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use thermocline_structures::keys::{self, Listed};
use thermocline_structures::{Entry, Kind, Publication, events};
use tokio::time::timeout;

use crate::error::Result;
use crate::memory::ITEM_OVERHEAD;
use crate::signals::Signal;
use crate::{Frontend, Message};

/// A node that uses the flags reads them this often, in case it has missed a signal.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// A call to the peers carries at most this much, or one message.
const BATCH_BYTES: usize = 1 << 20;

/// A node's copy of the flags.
#[derive(Default)]
pub(crate) struct Notifications {
    events: AtomicU16,
    is_loaded: AtomicBool,
    /// The uptime in seconds from which the copy is stale.
    stale_from: AtomicU64,
}

impl Notifications {
    pub(crate) fn set(&self, events: u16) {
        self.events.store(events, Relaxed);
    }
}

fn flags_key() -> Bytes {
    keys::system(b"c")
}

impl Frontend {
    /// The flags as this node knows them. A stale copy is refreshed in the background.
    pub(crate) fn events(self: &Arc<Self>) -> u16 {
        let now = self.started.elapsed().as_secs();
        let renew = |from| (from <= now && self.storage.runs_v2_programs()).then_some(now + REFRESH_INTERVAL.as_secs());
        if self.notifications.stale_from.try_update(Relaxed, Relaxed, renew).is_ok() {
            tokio::spawn(Arc::clone(self).load_events());
        }
        self.notifications.events.load(Relaxed)
    }

    /// As [`events`](Self::events), but waits for the first read after the node's start.
    pub(crate) async fn loaded_events(self: &Arc<Self>) -> u16 {
        if !self.notifications.is_loaded.load(Relaxed) && self.storage.runs_v2_programs() {
            Arc::clone(self).load_events().await;
        }
        self.events()
    }

    /// A failed read leaves the copy as it is.
    async fn load_events(self: Arc<Self>) {
        let before = self.notifications.events.load(Relaxed);
        let Ok(Ok(record)) = timeout(REFRESH_INTERVAL, self.storage.peek(flags_key())).await else { return };
        let stored = record.and_then(|record| events::parse(&record.value)).unwrap_or(0);
        // A signal that has arrived during the read is newer.
        let _ = self.notifications.events.compare_exchange(before, stored, Relaxed, Relaxed);
        self.notifications.is_loaded.store(true, Relaxed);
    }

    /// Stores the flags, and applies them on all reachable nodes.
    pub(crate) async fn set_events(&self, events: u16) -> Result<()> {
        let record = (events != 0).then(|| Entry {
            value: events::format(events).into(),
            version: 0,
            expires_at_ms: 0,
            kind: Kind::Plain,
        });
        self.storage.commit(Vec::new(), vec![(flags_key(), record)]).await?;
        self.notifications.set(events);
        self.broadcast(Signal::Settings(events)).await;
        Ok(())
    }

    /// Publishes a committed program's messages, and then wakes the waiters of its keys, so that a pop's event follows the push's.
    pub(crate) async fn announce(self: &Arc<Self>, ready: Vec<Bytes>, messages: Vec<Publication>) {
        if !messages.is_empty() {
            Box::pin(self.publish_all(messages)).await;
        }
        if !ready.is_empty() {
            Box::pin(self.wake(&ready)).await;
        }
    }

    /// Whether `expired` events are enabled or caching clients have asked for it, so that expired keys should be reclaimed without delay.
    #[doc(hidden)]
    pub fn reports_expiry(self: &Arc<Self>) -> bool {
        self.signals.wants_prompt_expiry() || events::reports_expiry(self.events())
    }

    /// Counts and publishes the `expired` events of stored keys that the sweeper has reclaimed.
    #[doc(hidden)]
    pub async fn expired(self: &Arc<Self>, mut keys: Vec<Bytes>) {
        self.statistics.expired_keys.add(keys.iter().filter(|key| keys::listed(key) != Listed::Internal).count());
        let events = self.loaded_events().await;
        if keys.is_empty() || !events::reports_expiry(events) {
            return;
        }
        // A write may have extended a key's life just before its deadline. That is rare, so a failed check drops no event.
        if let Ok(versions) = self.storage.versions(keys.clone()).await {
            keys = versions.into_iter().filter_map(|(key, version)| version.is_none().then_some(key)).collect();
        }
        let messages = keys.iter().flat_map(|key| match keys::listed(key) {
            Listed::Name(database, name) => events::expired(events, database, &name),
            _ => Vec::new(),
        });
        self.publish_all(messages.collect()).await;
    }

    /// Counts the stored keys that this node has evicted, and publishes their `evicted` events.
    #[doc(hidden)]
    pub async fn evicted(self: &Arc<Self>, keys: &[Bytes]) {
        self.statistics.evicted_keys.add(keys.len());
        let events = self.loaded_events().await;
        let messages = keys.iter().flat_map(|key| match keys::listed(key) {
            Listed::Name(database, name) => events::evicted(events, database, &name),
            _ => Vec::new(),
        });
        self.publish_all(messages.collect()).await;
    }

    /// Publishes the `hexpired` events of stored keys whose expired fields the sweeper has reclaimed, and `del` for those without others.
    #[doc(hidden)]
    pub async fn fields_expired(self: &Arc<Self>, keys: Vec<Bytes>) {
        let events = if keys.is_empty() { 0 } else { self.loaded_events().await };
        if events == 0 {
            return;
        }
        let versions = self.storage.versions(keys.clone()).await.unwrap_or_default();
        let gone: BTreeSet<_> =
            versions.into_iter().filter_map(|(key, version)| version.is_none().then_some(key)).collect();
        let messages = keys.iter().flat_map(|key| match keys::listed(key) {
            Listed::Name(database, name) => events::fields_expired(events, database, &name, gone.contains(key)),
            _ => Vec::new(),
        });
        self.publish_all(messages.collect()).await;
    }

    async fn publish_all(&self, publications: Vec<Publication>) {
        let mut messages = Vec::with_capacity(publications.len());
        for Publication { channel, payload, sharded } in publications {
            // Peers would take a script's message on such a channel for a signal.
            if !channel.starts_with(keys::PREFIX) {
                let message = Message { channel, payload, sharded };
                self.hub.deliver(&message);
                messages.push(message);
            }
            tokio::task::consume_budget().await;
        }
        self.forward(&messages).await;
    }

    /// Sends messages to the other nodes in order, in calls of bounded size.
    pub(crate) async fn forward(&self, mut messages: &[Message]) {
        while !messages.is_empty() {
            let mut bytes = 0;
            let fitting = messages.iter().take_while(|message| {
                bytes += message.channel.len() + message.payload.len() + ITEM_OVERHEAD;
                bytes <= BATCH_BYTES
            });
            let (batch, rest) = messages.split_at(fitting.count().max(1));
            self.peers.publish(batch).await;
            messages = rest;
        }
    }
}
