//! Finding the other nodes: each tells who and where it is and is told of those that are known, now and then, so that every
//! node hears of every other and of where the meta group is. The responses also carry the nodes' clocks and staleness bounds.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use thermocline_engine::chain;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::clock::Peers;
use thermocline_shard::{NodeId, ShardId};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::membership::{Book, META_INDEX_BITS, entry, message};
use crate::replication::{NodeHost, freshness};
use crate::transport::{PeerClient, with_ip};

/// Between two greetings of all nodes.
const EVERY: Duration = Duration::from_secs(2);
/// Until a first other node is known, and a first clock is compared.
const EAGER: Duration = Duration::from_millis(200);
/// A node that is silent so long is greeted again the next time.
const PATIENCE: Duration = Duration::from_secs(2);
/// How often a new source address is tried at once: a node may greet before it listens.
const SOURCE_ATTEMPTS: usize = 5;

/// Greets until the token is cancelled.
pub async fn greet(cluster: Arc<Cluster>, stop: CancellationToken) {
    stop.run_until_cancelled(join(greet_periodically(&cluster), follow_moves(&cluster))).await;
}

async fn greet_periodically(cluster: &Cluster) {
    let Cluster { host, book, seeds, clock, .. } = cluster;
    loop {
        note_meta(host, book);
        let me = book.me().0;
        let others: Vec<_> = book.nodes().into_iter().filter(|node| node.node != me).collect();
        let strangers = seeds.iter().filter(|seed| others.iter().all(|node| node.peer != **seed));
        let strangers: Vec<_> = strangers.map(|seed| greet_one(cluster, None, seed)).collect();
        let known: Vec<_> = others.iter().map(|node| greet_known(cluster, NodeId(node.node), &node.peer)).collect();
        join(join_all(known), join_all(strangers)).await;
        clock.end_round(peers(host, book));
        cluster.isolation.update(host, book);
        let is_eager = (others.is_empty() && !seeds.is_empty()) || !clock.has_time();
        tokio::time::sleep(if is_eager { EAGER } else { EVERY }).await;
    }
}

fn peers(host: &NodeHost, book: &Book) -> Peers {
    let mut members = host.all().into_iter().flat_map(|resident| resident.replica().group().members.into_values());
    if members.any(|member| member.node != book.me()) {
        Peers::Members
    } else if book.nodes().len() > 1 {
        Peers::Unrelated
    } else {
        Peers::None
    }
}

/// Greets a node at its advertised address and, if that fails, at the source address of its own greetings and then through a relay.
async fn greet_known(cluster: &Cluster, node: NodeId, address: &str) {
    let source = || cluster.book.callers().borrow().get(&node).copied();
    let before = source();
    if greet_one(cluster, Some(node), address).await {
        return cluster.lines.use_name(node, before);
    }
    if let Some(ip) = source()
        && try_source(cluster, node, ip).await
    {
        return;
    }
    cluster.lines.use_relay(node, try_relay(cluster, node, address).await);
}

/// Returns the relay through which `node` has answered.
async fn try_relay(cluster: &Cluster, node: NodeId, address: &str) -> Option<NodeId> {
    let relay = cluster.book.links.next_relay(node)?;
    let client = cluster.lines.peer_through(relay, node).ok()?;
    // Without a sender, because the node would take the relay's address for this one's.
    exchange(cluster, client, None, Some(node), address).await.map(|_| relay)
}

/// Tries a node's source address as soon as it changes, without waiting for the advertised name to time out.
async fn follow_moves(cluster: &Cluster) {
    let mut callers = cluster.book.callers();
    let mut before = callers.borrow_and_update().clone();
    while callers.changed().await.is_ok() {
        let now = callers.borrow_and_update().clone();
        let moved = now.iter().filter(|(node, ip)| before.get(*node).is_some_and(|former| former != *ip));
        let attempts: Vec<_> = moved.map(|(node, ip)| follow_move(cluster, *node, *ip)).collect();
        join_all(attempts).await;
        before = now;
    }
}

async fn follow_move(cluster: &Cluster, node: NodeId, ip: IpAddr) {
    for _ in 0..SOURCE_ATTEMPTS {
        if try_source(cluster, node, ip).await {
            return;
        }
        tokio::time::sleep(EAGER).await;
    }
}

/// Dials `node` at `ip` from now on, if it advertises a name and answers there itself; returns whether it does. Behind NAT or a
/// proxy, the source address of a greeting is not the node's.
pub(crate) async fn try_source(cluster: &Cluster, node: NodeId, ip: IpAddr) -> bool {
    let Some(address) = cluster.book.node(node).and_then(|entry| with_ip(&entry.peer, ip)) else { return false };
    let has_answered = greet_one(cluster, Some(node), &address).await;
    if has_answered {
        cluster.lines.use_ip(node, ip);
    } else {
        cluster.lines.distrust(node, ip);
    }
    has_answered
}

/// What this node knows of the meta group at first hand.
fn note_meta(host: &NodeHost, book: &Book) {
    let Some(meta) = host.of_shard(ShardId::META) else { return };
    let generation = meta.descriptor().map_or(0, |known| known.epoch.0.saturating_sub(1));
    let group = meta.replica().group();
    if !group.votes(meta.replica().id()) {
        return;
    }
    let members = group.members.iter().map(|(id, member)| wire::Member {
        replica: id.0,
        node: member.node.0,
        role: wire::Role::from(member.role).into(),
    });
    let changed_at = (generation << META_INDEX_BITS) + group.members_changed_at;
    book.learn(Vec::new(), &members.collect::<Vec<_>>(), changed_at);
}

/// Greets whoever is at `address`; returns whether `node` answered.
async fn greet_one(cluster: &Cluster, node: Option<NodeId>, address: &str) -> bool {
    let Cluster { book, lines, .. } = cluster;
    let from = book.node(book.me()).as_ref().map(message);
    let Ok(client) = lines.peer_at(address) else { return false };
    let Some((node, onward)) = node.zip(exchange(cluster, client, from, node, address).await) else { return false };
    lines.use_direct(node, onward);
    true
}

/// Sends a greeting and takes in the response. If that is from `node`, returns the peers that it reaches directly.
async fn exchange(
    cluster: &Cluster,
    mut client: PeerClient,
    from: Option<wire::NodeRecord>,
    node: Option<NodeId>,
    address: &str,
) -> Option<Vec<NodeId>> {
    let Cluster { book, trips, clock, .. } = cluster;
    let (began, sent) = (tokio::time::Instant::now(), clock.now());
    let answered = tokio::time::timeout(PATIENCE, client.greet(wire::GreetRequest { from })).await;
    match answered {
        Ok(Ok(told)) => {
            let told = told.into_inner();
            if book.is_fenced(NodeId(told.node)) {
                return None;
            }
            book.learn_restores(told.restores.as_ref());
            freshness::adopt(&cluster.host, &told.bounds, Duration::from_millis(sent.steady_ms));
            // A seed may be this node's own address.
            if told.node != book.me().0 {
                clock.observe(NodeId(told.node), told.clock, sent);
            }
            // One that lost its disks is another node at the same address: the old one did not answer.
            let node = node.filter(|node| node.0 == told.node);
            if let Some(node) = node {
                trips.note(node, began.elapsed());
            }
            book.learn(told.nodes.into_iter().map(entry).collect(), &told.meta, told.meta_changed_at);
            if told.fence.is_some_and(|fence| book.extend_fence(&fence))
                && let Err(error) = book.keep()
            {
                tracing::warn!(error = chain(&error), "cannot store the fenced nodes");
            }
            return node.map(|_| told.direct_peers.into_iter().map(NodeId).collect());
        }
        Ok(Err(status)) => tracing::debug!(address, %status, "a node was not greeted"),
        Err(_) => tracing::debug!(address, "a node did not answer a greeting"),
    }
    None
}
