//! The publish and subscribe commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply};

use super::sentinel::is_sentinel_channel;
use super::{Session, bulks, check_name, count, keyword, matching};
use crate::clients::Client;
use crate::error::{Error, Result};
use crate::hub::Mailbox;
use crate::memory::{ALLOWANCE, Pool, Reservation};
use crate::table::Call;
use crate::{Message, Permission, Topic};

/// The memory of a subscription besides its name.
const SUBSCRIPTION_OVERHEAD: usize = 384;

pub(super) struct Subscriptions {
    /// By [`Topic`].
    names: [BTreeSet<Bytes>; 3],
    mailbox: Arc<Mailbox>,
    memory: Reservation,
}

impl Subscriptions {
    pub(super) fn new(pool: &Arc<Pool>, client: &Arc<Client>) -> Self {
        Self {
            names: Default::default(),
            mailbox: Mailbox::new(Arc::clone(client)),
            memory: pool.reservation(ALLOWANCE),
        }
    }
}

impl Session {
    pub(super) fn is_subscribed(&self) -> bool {
        self.subscriptions.names.iter().any(|names| !names.is_empty())
    }

    /// RESP2 cannot tell a message from a reply, so a subscriber is limited to a few commands.
    pub(super) fn is_listening_only(&self) -> bool {
        self.output.protocol == Protocol::Resp2 && self.is_subscribed()
    }

    pub(super) fn has_messages(&self) -> bool {
        self.is_subscribed() && self.subscriptions.mailbox.len() > 0
    }

    pub(crate) fn poll_messages(&self, context: &Context<'_>) -> Poll<()> {
        let has_message = self.is_subscribed() && self.subscriptions.mailbox.poll_ready(context).is_ready();
        if has_message { Poll::Ready(()) } else { self.poll_invalidations(context) }
    }

    pub(super) async fn deliver_messages(&mut self) {
        self.deliver_invalidations();
        while self.has_messages() && !self.output.is_full() && self.deliver_message().await.is_ok() {}
    }

    /// Closes the connection if the message does not fit, so that the subscriber notices the gap.
    async fn deliver_message(&mut self) -> Result<()> {
        let Some(delivery) = self.subscriptions.mailbox.pop() else { return Ok(()) };
        self.output.reserve(delivery.bytes).await.inspect_err(|_| {
            self.frontend.statistics.slow_clients.add(1);
            self.client.closed.cancel();
        })?;
        self.output.push(&delivery.push);
        Ok(())
    }

    pub(super) fn subscribe(&mut self, topic: Topic, call: &Call) -> Result<()> {
        for name in call.args() {
            check_name(name)?;
            match topic {
                Topic::Pattern => self.readable_prefix(name).map(drop)?,
                Topic::Channel if is_sentinel_channel(name) => {}
                Topic::Channel | Topic::ShardChannel => self.require(Permission::Read(name))?,
            }
        }
        for name in call.args() {
            if !self.subscriptions.names[topic as usize].contains(name) {
                let (Subscriptions { names, mailbox, memory }, bytes) =
                    (&mut self.subscriptions, name.len() + SUBSCRIPTION_OVERHEAD);
                memory.grow(bytes)?;
                self.frontend.hub.subscribe(topic, name.clone(), mailbox).inspect_err(|_| memory.shrink(bytes))?;
                names[topic as usize].insert(name.clone());
                self.report_failovers(topic, name);
            }
            self.confirm(topic, call, Reply::Bulk(name.clone()));
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self, topic: Topic, call: &Call) -> Result<()> {
        let names: Vec<Bytes> = match call.args() {
            [] => self.subscriptions.names[topic as usize].iter().cloned().collect(),
            names => names.to_vec(),
        };
        names.iter().for_each(|name| self.frontend.hub.unsubscribe(topic, name, self.client.id));
        // No message of these channels may follow the confirmation.
        for _ in 0..self.subscriptions.mailbox.len() {
            self.deliver_message().await?;
        }
        if names.is_empty() {
            self.confirm(topic, call, Reply::Null);
        }
        for name in names {
            if self.subscriptions.names[topic as usize].remove(&name) {
                self.subscriptions.memory.shrink(name.len() + SUBSCRIPTION_OVERHEAD);
            }
            self.confirm(topic, call, Reply::Bulk(name));
        }
        Ok(())
    }

    fn confirm(&mut self, topic: Topic, call: &Call, name: Reply) {
        let counts @ [channels, patterns, shard_channels] = self.subscriptions.names.each_ref().map(BTreeSet::len);
        self.client.details.lock().subscriptions = counts;
        let remaining = if topic == Topic::ShardChannel { shard_channels } else { channels + patterns };
        self.output.push(&Reply::Push(vec![Reply::bulk(call.spec.name), name, count(remaining)]));
    }

    pub(super) fn drop_subscriptions(&mut self) {
        let dropped = std::mem::replace(&mut self.subscriptions, Subscriptions::new(&self.frontend.pool, &self.client));
        for (topic, names) in Topic::ALL.into_iter().zip(dropped.names) {
            names.iter().for_each(|name| self.frontend.hub.unsubscribe(topic, name, self.client.id));
        }
        self.client.details.lock().subscriptions = [0; 3];
    }

    /// Returns the number of receivers of each message.
    pub(super) async fn publish(&self, calls: &[Call]) -> Vec<u64> {
        let message = |call: &Call| Message {
            channel: call.args()[0].clone(),
            payload: call.args()[1].clone(),
            sharded: call.spec.name == "spublish",
        };
        let messages: Vec<Message> = calls.iter().map(message).collect();
        let mut receivers: Vec<u64> = messages.iter().map(|message| self.frontend.deliver(message)).collect();
        let remote = self.frontend.peers.publish(&messages).await;
        receivers.iter_mut().zip(remote).for_each(|(sum, remote)| *sum += remote);
        receivers
    }

    pub(super) async fn pubsub(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), args) {
            ("channels", [] | [_]) => self.channels(Topic::Channel, args.first()).await,
            ("shardchannels", [] | [_]) => self.channels(Topic::ShardChannel, args.first()).await,
            ("numsub", _) => self.subscribers(Topic::Channel, args).await,
            ("shardnumsub", _) => self.subscribers(Topic::ShardChannel, args).await,
            ("numpat", []) => Ok(count(self.census(Topic::Pattern, &[]).await.len())),
            _ => Err(Error::subcommand("PUBSUB", subcommand)),
        }
    }

    async fn channels(&self, topic: Topic, pattern: Option<&Bytes>) -> Result<Reply> {
        let pattern = pattern.map_or(&b"*"[..], |pattern| pattern);
        check_name(pattern)?;
        let channels = self.census(topic, &[]).await.into_iter().collect();
        Ok(bulks(matching(pattern, channels).await.into_iter().map(|(name, _)| name)))
    }

    async fn subscribers(&self, topic: Topic, names: &[Bytes]) -> Result<Reply> {
        names.iter().try_for_each(|name| self.require(Permission::Read(name)))?;
        let mut distinct = names.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        let counts = self.census(topic, &distinct).await;
        let pair = |name: &Bytes| [Reply::Bulk(name.clone()), count(counts.get(name).copied().unwrap_or(0))];
        Ok(Reply::Array(names.iter().flat_map(pair).collect()))
    }

    /// The subscribers of all nodes, for the names that the client may read.
    async fn census(&self, topic: Topic, names: &[Bytes]) -> BTreeMap<Bytes, u64> {
        let (remote, mut counts) =
            (self.frontend.peers.subscriptions(topic, names).await, BTreeMap::<Bytes, u64>::new());
        for (name, subscribers) in remote.into_iter().chain(self.frontend.subscriptions(topic, names)) {
            *counts.entry(name).or_default() += subscribers;
        }
        counts.retain(|name, _| self.allows(Permission::Read(name)));
        counts
    }
}
