//! The nodes' Status streams: one task a node, the latest message of each.
//!
//! Contract: what is here was told by a node that answered within `SILENCE`; a node that is silent or gone has no status.

mod bandwidth;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::{IO_MEASURE_METADATA, IO_SATURATION, v1};
use thermocline_security::Dialer;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};

use self::bandwidth::TransferMark;
use crate::news::is_news;
use crate::status_codec::StatusCodec;

/// A node says something every 5 s; after three times that it is not there.
const SILENCE: Duration = Duration::from_secs(15);
/// Between two attempts to reach a node.
const AGAIN: Duration = Duration::from_millis(250);
const CONNECT: Duration = Duration::from_secs(2);
/// A call of a node's control plane that is not a stream takes no longer.
pub(crate) const CALL: Duration = Duration::from_secs(5);
/// A connection on which a node has said nothing for so long is tried, and given up if it does not answer that.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// At most one message in this time from each node.
const INTERVAL_MS: u32 = 500;

/// What is heard of one node.
#[derive(Debug)]
struct Voice {
    /// Shared with whoever remembers it: an operator hears thousands of nodes.
    latest: Option<Arc<v1::NodeStatus>>,
    /// When it last said something; before that, since when it is listened to.
    heard: Instant,
    /// The node's links to the receivers of its snapshots.
    bandwidths: Vec<v1::PeerBandwidth>,
}

type Voices = Arc<Mutex<BTreeMap<String, Voice>>>;

/// The streams of all nodes.
#[derive(Debug, Default)]
pub struct Watches {
    dialer: Dialer,
    voices: Voices,
    changed: Arc<Notify>,
    tasks: BTreeMap<String, (String, AbortHandle)>,
}

/// A connection to a node's control plane, made when it is first used.
///
/// # Errors
/// That the URI is none.
pub fn admin(uri: &str) -> Result<AdminClient<Channel>, tonic::transport::Error> {
    admin_with(&Dialer::default(), uri)
}

pub(crate) fn admin_with(dialer: &Dialer, uri: &str) -> Result<AdminClient<Channel>, tonic::transport::Error> {
    channel(dialer, uri).map(AdminClient::new)
}

pub(crate) fn channel(dialer: &Dialer, uri: &str) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(uri.to_owned())?
        .connect_timeout(CONNECT)
        // The stalled exports of a backup must leave room for its other calls.
        .initial_connection_window_size(16 << 20)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(CALL);
    Ok(dialer.channel(endpoint))
}

/// Makes a unary call to a node's admin port, and waits at most [`CALL`].
pub(crate) async fn call<T, F>(dialer: &Dialer, uri: &str, send: impl FnOnce(Channel) -> F) -> Result<T, String>
where
    F: Future<Output = tonic::Result<tonic::Response<T>>>,
{
    let channel = channel(dialer, uri).map_err(|error| error.to_string())?;
    match tokio::time::timeout(CALL, send(channel)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no response within {CALL:?}")),
    }
}

impl Watches {
    pub(crate) fn dialling_with(dialer: Dialer) -> Self {
        Self { dialer, voices: Voices::default(), changed: Arc::default(), tasks: BTreeMap::new() }
    }

    /// Watches these nodes (name to URI) and no others.
    pub fn watch(&mut self, nodes: &BTreeMap<String, String>) {
        let voices = Arc::clone(&self.voices);
        self.tasks.retain(|name, (uri, task)| {
            // One that ended by itself hears nothing more, and what the node said last would count for ever.
            let stays = nodes.get(name) == Some(uri) && !task.is_finished();
            if !stays {
                task.abort();
                voices.lock().remove(name);
            }
            stays
        });
        for (name, uri) in nodes {
            if !self.tasks.contains_key(name) {
                let voice = Voice { latest: None, heard: Instant::now(), bandwidths: Vec::new() };
                self.voices.lock().insert(name.clone(), voice);
                let follow = follow(
                    self.dialer.clone(),
                    name.clone(),
                    uri.clone(),
                    Arc::clone(&self.voices),
                    Arc::clone(&self.changed),
                );
                let task = tokio::spawn(follow).abort_handle();
                self.tasks.insert(name.clone(), (uri.clone(), task));
            }
        }
    }

    /// What the nodes said last.
    #[must_use]
    pub fn latest(&self) -> BTreeMap<String, v1::NodeStatus> {
        let voices = self.voices.lock();
        voices.iter().filter_map(|(name, voice)| Some((name.clone(), voice.latest.as_deref()?.clone()))).collect()
    }

    /// Asks every node that is heard for its status now. [`Self::latest`] may be seconds old, which is too old to delete data by.
    pub(crate) async fn poll(&self) -> BTreeMap<String, v1::NodeStatus> {
        let heard = self.tasks.keys().filter_map(|name| Some((name.clone(), self.heard_at(name)?)));
        let mut calls = JoinSet::new();
        for (name, uri) in heard {
            let dialer = self.dialer.clone();
            calls.spawn(tokio::time::timeout(CALL, async move {
                let status = Box::pin(open(&dialer, &uri)).await.ok()?.message().await.ok()??;
                (status.node == name).then_some((name, status))
            }));
        }
        let mut statuses = BTreeMap::new();
        while let Some(ended) = calls.join_next().await {
            statuses.extend(ended.ok().and_then(Result::ok).flatten());
        }
        statuses
    }

    /// What the nodes said last, and when: on a stream that is still open, one that hangs has said nothing for a while.
    #[must_use]
    pub fn heard(&self) -> BTreeMap<String, (Arc<v1::NodeStatus>, Instant)> {
        let voices = self.voices.lock();
        voices.iter().filter_map(|(name, voice)| Some((name.clone(), (voice.latest.clone()?, voice.heard)))).collect()
    }

    /// The links that reachable nodes have measured, each with the id of its sender.
    pub(crate) fn bandwidths(&self) -> Vec<(u64, v1::PeerBandwidth)> {
        let voices = self.voices.lock();
        let senders = voices.values().filter_map(|voice| Some((voice.latest.as_ref()?.node_id, &voice.bandwidths)));
        senders.flat_map(|(sender, links)| links.iter().map(move |link| (sender, *link))).collect()
    }

    /// The nodes that have said nothing for so long that nothing is expected of them.
    #[must_use]
    pub fn silent(&self) -> BTreeSet<String> {
        let voices = self.voices.lock();
        let silent = voices.iter().filter(|(_, voice)| voice.latest.is_none() && voice.heard.elapsed() >= SILENCE);
        silent.map(|(name, _)| name.clone()).collect()
    }

    /// Where the control plane of a node is that is heard now; the others are not worth waiting for.
    #[must_use]
    pub fn heard_at(&self, node: &str) -> Option<String> {
        self.voices.lock().get(node)?.latest.as_ref()?;
        self.tasks.get(node).map(|(uri, _)| uri.clone())
    }

    /// Notes what a node has just confirmed, so that it is not asked again before its stream says so too.
    pub fn note(&self, node: &str, change: impl FnOnce(&mut v1::NodeStatus)) {
        if let Some(status) = self.voices.lock().get_mut(node).and_then(|voice| voice.latest.as_mut()) {
            change(Arc::make_mut(status));
        }
    }

    /// Waits until a node says something that may call for action.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        for (_, task) in self.tasks.values() {
            task.abort();
        }
    }
}

async fn follow(dialer: Dialer, name: String, uri: String, voices: Voices, changed: Arc<Notify>) {
    loop {
        let outdated = Notify::new();
        let refresh = async {
            bandwidth::refresh(&dialer, &name, &uri, &voices, &outdated).await;
            std::future::pending::<Result<(), String>>().await
        };
        let ended = tokio::select! {
            ended = follow_once(&dialer, &name, &uri, &voices, &changed, &outdated) => ended,
            ended = refresh => ended,
        };
        if let Err(reason) = ended {
            tracing::debug!(node = name, reason, "the node's status is not heard");
        }
        if voices.lock().get_mut(&name).is_some_and(|voice| voice.latest.take().is_some()) {
            changed.notify_one();
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// A node's stream. It outlives its client, whose queues are a third of what a connection takes.
async fn open(dialer: &Dialer, uri: &str) -> Result<Streaming<v1::NodeStatus>, String> {
    let mut client = Grpc::new(channel(dialer, uri).map_err(|error| error.to_string())?);
    client.ready().await.map_err(|error| error.to_string())?;
    let mut request = Request::new(v1::StatusRequest { interval_ms: INTERVAL_MS, once: false });
    // The planner decides on saturation. An older node ignores this and reports utilization.
    request.metadata_mut().insert(IO_MEASURE_METADATA, MetadataValue::from_static(IO_SATURATION));
    let call = client.server_streaming(request, PathAndQuery::from_static(StatusCodec::METHOD), StatusCodec);
    let answer = tokio::time::timeout(SILENCE, call).await.map_err(|error| error.to_string())?;
    Ok(answer.map_err(|status| status.message().to_owned())?.into_inner())
}

/// Follows one Status stream to its end, and notifies `outdated` when the node may have measured a transfer.
async fn follow_once(
    dialer: &Dialer,
    name: &str,
    uri: &str,
    voices: &Voices,
    changed: &Notify,
    outdated: &Notify,
) -> Result<(), String> {
    let mut stream = Box::pin(open(dialer, uri)).await?;
    let mut last_mark = None;
    loop {
        let message = tokio::time::timeout(SILENCE, stream.message()).await.map_err(|error| error.to_string())?;
        let Some(mut status) = message.map_err(|status| status.message().to_owned())? else {
            return Ok(());
        };
        // Somebody else may listen on that address.
        if status.node != name {
            return Err(format!("{uri} is the node {}, not {name}", status.node));
        }
        let mark = TransferMark::of(&status);
        if last_mark.replace(mark) != Some(mark) {
            outdated.notify_one();
        }
        // Decoding leaves room for up to as many again.
        status.shards.shrink_to_fit();
        status.tiers.shrink_to_fit();
        if let Some(voice) = voices.lock().get_mut(name) {
            if voice.latest.as_ref().is_none_or(|before| is_news(before, &status)) {
                changed.notify_one();
            }
            voice.latest = Some(Arc::new(status));
            voice.heard = Instant::now();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_counts_as_silent_when_it_was_not_heard_for_a_while_and_not_at_once() {
        let mut watches = Watches::default();
        // Nothing listens there.
        let nodes = [("main-0".to_owned(), "http://127.255.255.254:9".to_owned())].into();
        watches.watch(&nodes);
        assert!(watches.silent().is_empty(), "it was not given time to say something");
        tokio::time::sleep(SILENCE).await;
        watches.watch(&nodes);
        assert_eq!(watches.silent(), ["main-0".to_owned()].into());
        assert_eq!((watches.latest().len(), watches.heard_at("main-0")), (0, None));
        watches.watch(&[("main-0".to_owned(), "http://127.255.255.254:10".to_owned())].into());
        assert!(watches.silent().is_empty(), "it is listened to elsewhere");
    }

    #[tokio::test]
    async fn a_node_is_listened_to_again_where_its_task_has_ended() {
        let mut watches = Watches::default();
        let nodes = [("main-0".to_owned(), "http://127.255.255.254:9".to_owned())].into();
        watches.watch(&nodes);
        watches.voices.lock().get_mut("main-0").unwrap().latest = Some(Arc::default());
        watches.tasks["main-0"].1.abort();
        while !watches.tasks["main-0"].1.is_finished() {
            tokio::task::yield_now().await;
        }
        watches.watch(&nodes);
        assert!(!watches.tasks["main-0"].1.is_finished());
        assert_eq!(watches.heard_at("main-0"), None, "what it said before is not what it says now");
    }
}
