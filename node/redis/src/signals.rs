//! Signals between front ends, and the poll that wakes blocked clients when a signal is lost.
//!
//! A node with blocked clients sends [`Signal::Waiting`] as a heartbeat. Only while a node hears it does it report its writes with
//! [`Signal::Ready`]. Neither the signals nor the poll depend on shards or their leaders.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use thermocline_structures::keys;
use tokio::time::{Instant, sleep, timeout};

use crate::{Frontend, Message};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An unavailable shard delays the poll of other keys by this long.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
const KEYS_PER_READ: usize = 256;
const CONCURRENT_READS: usize = 4;
/// The heartbeat goes on for this long without waiters, because workers block again after each job.
const LINGER: Duration = Duration::from_secs(10);
/// The validity of a heartbeat. It covers a round in which a peer and a shard time out.
const LEASE: Duration = Duration::from_secs(6);
/// Further ready keys are left to the peers' polls.
const MAX_UNSENT_KEYS: usize = 4096;
/// The longest time for which a write waits for the pops that it has woken.
const HANDOFF_TIMEOUT: Duration = Duration::from_millis(100);

/// Travels as a sharded message on a channel that clients cannot use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// This stored key may have something for blocked clients.
    Ready(Bytes),
    /// The sender has blocked clients.
    Waiting,
    /// The scripts were flushed.
    Scripts,
    /// The new flags of keyspace notifications.
    Settings(u16),
    /// The sender's caching clients need expired keys and fields reclaimed without delay.
    PromptExpiry,
}

impl Signal {
    fn encode(self) -> Message {
        let (tag, payload) = match self {
            Self::Ready(key) => (b'r', key),
            Self::Waiting => (b'w', Bytes::new()),
            Self::Scripts => (b's', Bytes::new()),
            Self::PromptExpiry => (b'p', Bytes::new()),
            Self::Settings(events) => (b'c', Bytes::copy_from_slice(&events.to_be_bytes())),
        };
        Message { channel: [keys::PREFIX, &[tag]].concat().into(), payload, sharded: true }
    }

    fn decode(message: &Message) -> Option<Self> {
        match (message.channel.strip_prefix(keys::PREFIX).filter(|_| message.sharded)?, &*message.payload) {
            (b"r", _) => Some(Self::Ready(message.payload.clone())),
            (b"w", _) => Some(Self::Waiting),
            (b"s", _) => Some(Self::Scripts),
            (b"p", _) => Some(Self::PromptExpiry),
            (b"c", &[high, low]) => Some(Self::Settings(u16::from_be_bytes([high, low]))),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Signals {
    outbox: Mutex<Outbox>,
    /// The last time at which a client was blocked. `Some` while the polling task runs.
    last_blocked: Mutex<Option<Instant>>,
    /// The last [`Signal::PromptExpiry`] of any node.
    last_expiry_request: Mutex<Option<Instant>>,
}

impl Signals {
    pub(crate) fn request_prompt_expiry(&self) {
        *self.last_expiry_request.lock() = Some(Instant::now());
    }

    pub(crate) fn wants_prompt_expiry(&self) -> bool {
        self.last_expiry_request.lock().is_some_and(|heard| heard.elapsed() <= LEASE)
    }
}

#[derive(Default)]
struct Outbox {
    last_heartbeat: Option<Instant>,
    ready: BTreeSet<Bytes>,
    is_sending: bool,
}

impl Outbox {
    /// Returns whether the caller must start the sending task.
    fn push(&mut self, ready: &[Bytes]) -> bool {
        if self.last_heartbeat.is_none_or(|heard| heard.elapsed() > LEASE) {
            return false;
        }
        // Copied, because a slice would keep the whole reply in memory.
        let room = MAX_UNSENT_KEYS - self.ready.len();
        self.ready.extend(ready.iter().take(room).map(|key| Bytes::copy_from_slice(key)));
        !std::mem::replace(&mut self.is_sending, true)
    }

    /// `None` ends the sending task.
    fn take(&mut self) -> Option<Vec<Message>> {
        self.is_sending = !self.ready.is_empty();
        let signals = std::mem::take(&mut self.ready).into_iter().map(Signal::Ready);
        self.is_sending.then(|| signals.map(Signal::encode).collect())
    }
}

impl Frontend {
    /// Sends a signal to the other nodes.
    pub(crate) async fn broadcast(&self, signal: Signal) {
        self.peers.publish(&[signal.encode()]).await;
    }

    /// Handles a message if it is a signal, and returns whether it was one.
    pub(crate) fn intercept(&self, message: &Message) -> bool {
        match Signal::decode(message) {
            Some(Signal::Ready(key)) => drop(self.waiters.wake(&[key])),
            Some(Signal::Waiting) => self.signals.outbox.lock().last_heartbeat = Some(Instant::now()),
            Some(Signal::Scripts) => self.registry.forget(),
            Some(Signal::Settings(events)) => self.notifications.set(events),
            Some(Signal::PromptExpiry) => self.signals.request_prompt_expiry(),
            None => return false,
        }
        true
    }

    /// Wakes the waiters of these keys on all nodes. As in Redis, a pop that was blocked here runs before the writer's next command.
    pub(crate) async fn wake(self: &Arc<Self>, ready: &[Bytes]) {
        if self.signals.outbox.lock().push(ready) {
            tokio::spawn(Arc::clone(self).send_ready());
        }
        // A slow pop goes on by itself.
        let _ = timeout(HANDOFF_TIMEOUT, join_all(self.waiters.wake(ready))).await;
    }

    async fn send_ready(self: Arc<Self>) {
        loop {
            let Some(messages) = self.signals.outbox.lock().take() else { return };
            self.forward(&messages).await;
        }
    }

    /// Starts the heartbeat and the poll, unless they are running.
    pub(crate) fn keep_polling(self: &Arc<Self>) {
        if self.signals.last_blocked.lock().replace(Instant::now()).is_none() {
            tokio::spawn(poll_while_needed(Arc::downgrade(self)));
        }
    }

    /// `false` ends the polling task.
    fn needs_poll(&self) -> bool {
        let mut last_blocked = self.signals.last_blocked.lock();
        if self.waiters.clients() > 0 {
            *last_blocked = Some(Instant::now());
        }
        last_blocked.take_if(|last| last.elapsed() >= LINGER).is_none()
    }

    async fn poll_keys(&self, keys: &[Bytes]) {
        // The next round repeats a failed read.
        if let Ok(Ok(versions)) = timeout(POLL_TIMEOUT, self.storage.versions(keys.to_vec())).await {
            self.waiters.observe(versions);
        }
    }
}

async fn poll_while_needed(weak: Weak<Frontend>) {
    while let Some(frontend) = weak.upgrade().filter(|frontend| frontend.needs_poll()) {
        // In this order, a peer's write is either reported or seen by the poll.
        frontend.broadcast(Signal::Waiting).await;
        let keys = frontend.waiters.keys();
        stream::iter(keys.chunks(KEYS_PER_READ))
            .for_each_concurrent(CONCURRENT_READS, |keys| frontend.poll_keys(keys))
            .await;
        // The task must not keep a stopped node's storage open.
        drop(frontend);
        sleep(POLL_INTERVAL).await;
    }
}
