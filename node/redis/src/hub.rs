//! The subscriptions of one node, and the queues of its subscribers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_structures::{Reply, glob_matches};

use crate::Statistics;
use crate::clients::Client;
use crate::error::{Error, Result};
use crate::memory::{ALLOWANCE, ITEM_OVERHEAD, Pool, Reservation};

/// A subscriber that falls further behind than this, or than half of the pool, is disconnected.
const MAX_BACKLOG_BYTES: usize = 32 << 20;
/// The limit on the total [`weight`] of a node's patterns. It bounds the time for which one message holds the hub's lock.
const MAX_PATTERN_WEIGHT: usize = 16 << 10;

/// The kind of name in a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// A channel of `PUBLISH`.
    Channel,
    /// A glob pattern for the channels of `PUBLISH`.
    Pattern,
    /// A channel of `SPUBLISH`.
    ShardChannel,
}

impl Topic {
    pub(crate) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel's name.
    pub channel: Bytes,
    /// The content.
    pub payload: Bytes,
    /// Whether it comes from `SPUBLISH`.
    pub sharded: bool,
}

/// A message for the subscribers of one name. They share its memory.
pub(crate) struct Delivery {
    pub(crate) push: Reply,
    pub(crate) bytes: usize,
    _memory: Reservation,
}

/// The undelivered messages of one connection.
pub(crate) struct Mailbox {
    client: Arc<Client>,
    backlog: Mutex<Backlog>,
}

#[derive(Default)]
struct Backlog {
    deliveries: VecDeque<Arc<Delivery>>,
    bytes: usize,
    reader: Option<Waker>,
}

impl Mailbox {
    pub(crate) fn new(client: Arc<Client>) -> Arc<Self> {
        Arc::new(Self { client, backlog: Mutex::default() })
    }

    pub(crate) fn len(&self) -> usize {
        self.backlog.lock().deliveries.len()
    }

    pub(crate) fn pop(&self) -> Option<Arc<Delivery>> {
        let mut backlog = self.backlog.lock();
        let delivery = backlog.deliveries.pop_front()?;
        backlog.bytes -= delivery.bytes;
        if backlog.deliveries.is_empty() {
            backlog.deliveries.shrink_to(64);
        }
        Some(delivery)
    }

    /// Ready while there is a message.
    pub(crate) fn poll_ready(&self, context: &Context<'_>) -> Poll<()> {
        let mut backlog = self.backlog.lock();
        backlog.reader = Some(context.waker().clone());
        if backlog.deliveries.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Returns whether the backlog stays within `limit` with this delivery.
    fn push(&self, delivery: &Arc<Delivery>, limit: usize) -> bool {
        let mut backlog = self.backlog.lock();
        if backlog.bytes + delivery.bytes > limit {
            return false;
        }
        backlog.bytes += delivery.bytes;
        backlog.deliveries.push_back(Arc::clone(delivery));
        if let Some(reader) = backlog.reader.take() {
            reader.wake();
        }
        true
    }
}

/// Mailboxes by client id.
type Subscribers = BTreeMap<u64, Arc<Mailbox>>;

pub(crate) struct Hub {
    /// By [`Topic`]. One lock gives all subscribers of a node the same order of messages.
    names: Mutex<[BTreeMap<Bytes, Subscribers>; 3]>,
    /// Changes only under that lock.
    pattern_weight: AtomicUsize,
    pool: Arc<Pool>,
    statistics: Arc<Statistics>,
}

impl Hub {
    pub(crate) fn new(pool: Arc<Pool>, statistics: Arc<Statistics>) -> Self {
        Self { names: Mutex::default(), pattern_weight: AtomicUsize::new(0), pool, statistics }
    }

    pub(crate) fn subscribe(&self, topic: Topic, name: Bytes, mailbox: &Arc<Mailbox>) -> Result<()> {
        let names = &mut self.names.lock()[topic as usize];
        let added = if names.contains_key(&name) { 0 } else { weight(topic, &name) };
        if self.pattern_weight.load(Ordering::Relaxed) + added > MAX_PATTERN_WEIGHT {
            return Err(Error::fixed("ERR the node has too many or too complex subscribed patterns"));
        }
        self.pattern_weight.fetch_add(added, Ordering::Relaxed);
        names.entry(name).or_default().insert(mailbox.client.id, Arc::clone(mailbox));
        Ok(())
    }

    pub(crate) fn unsubscribe(&self, topic: Topic, name: &[u8], client: u64) {
        let names = &mut self.names.lock()[topic as usize];
        let Some(subscribers) = names.get_mut(name) else { return };
        subscribers.remove(&client);
        if subscribers.is_empty() {
            names.remove(name);
            self.pattern_weight.fetch_sub(weight(topic, name), Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self, topic: Topic, selected: &[Bytes]) -> Vec<(Bytes, u64)> {
        let names = &self.names.lock()[topic as usize];
        let count = |(name, subscribers): (&Bytes, &Subscribers)| (name.clone(), subscribers.len() as u64);
        if selected.is_empty() {
            return names.iter().map(count).collect();
        }
        selected.iter().filter_map(|name| names.get_key_value(name)).map(count).collect()
    }

    pub(crate) fn deliver(&self, Message { channel, payload, sharded }: &Message) -> u64 {
        let [channels, patterns, shard_channels] = &*self.names.lock();
        let (names, kind) = if *sharded { (shard_channels, "smessage") } else { (channels, "message") };
        let direct = names.get(channel).map_or(0, |to| self.send(to, &[kind.as_bytes(), channel, payload]));
        let matching = patterns.iter().filter(|(pattern, _)| !sharded && glob_matches(pattern, channel));
        direct + matching.map(|(pattern, to)| self.send(to, &[b"pmessage", pattern, channel, payload])).sum::<u64>()
    }

    /// Delivers a message of `PUBLISH` to one client, if that has subscribed to it.
    pub(crate) fn deliver_to(&self, client: u64, Message { channel, payload, .. }: &Message) {
        let [channels, patterns, _] = &*self.names.lock();
        let only = |all: &Subscribers| Some(Subscribers::from([(client, Arc::clone(all.get(&client)?))]));
        if let Some(to) = channels.get(channel).and_then(only) {
            self.send(&to, &[b"message", channel, payload]);
        }
        for (pattern, to) in patterns.iter().filter_map(|(pattern, all)| Some((pattern, only(all)?))) {
            if glob_matches(pattern, channel) {
                self.send(&to, &[b"pmessage", pattern, channel, payload]);
            }
        }
    }

    /// A subscriber that has no room is disconnected, so that it notices the gap.
    fn send(&self, subscribers: &Subscribers, parts: &[&[u8]]) -> u64 {
        let bytes = parts.iter().map(|part| part.len() + ITEM_OVERHEAD).sum();
        let mut memory = self.pool.reservation(0);
        let is_counted = memory.try_resize(bytes + subscribers.len() * size_of::<Arc<Delivery>>());
        let limit = if is_counted { MAX_BACKLOG_BYTES.min(self.pool.limit / 2) } else { ALLOWANCE };
        // Copied, because a slice of a peer's request would keep that whole request in memory.
        let push = Reply::Push(parts.iter().map(|part| Reply::bulk(part.to_vec())).collect());
        let (delivery, mut receivers) = (Arc::new(Delivery { push, bytes, _memory: memory }), 0);
        for mailbox in subscribers.values().filter(|mailbox| !mailbox.client.closed.is_cancelled()) {
            if mailbox.push(&delivery, limit) {
                receivers += 1;
            } else {
                self.statistics.slow_clients.add(1);
                mailbox.client.closed.cancel();
            }
        }
        receivers
    }
}

/// A match may repeat the part of a pattern from its first `*` on for every byte of the channel's name.
fn weight(topic: Topic, name: &[u8]) -> usize {
    if topic == Topic::Pattern { name.iter().skip_while(|byte| **byte != b'*').count().max(1) } else { 0 }
}
