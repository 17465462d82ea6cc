//! The [framed](crate::frames) connections to the other nodes, which carry forwarded calls and log entries.
//!
//! Two nodes share one connection per *stripe*, whichever of them has dialled it. Connections are opened in the background.
//! Requests use gRPC until one is open, and always with a node of an older release.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_engine::chain;
use thermocline_proto::replica::v1::Listener;
use thermocline_security::Transport;
use thermocline_shard::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::lines::{CONNECT, Lines, PeerPath};
use crate::frames::{Handler, Hello, Link, Socket, driver};

const MAX_STRIPES: usize = 16;
/// A stripe needs this many of the peer listener's connections, which all peers share.
const CONNECTIONS_PER_STRIPE: u64 = 128;
const HANDSHAKE_TIMEOUT: Duration = CONNECT.saturating_mul(2);
/// The pause after an attempt to connect.
const REDIAL: Duration = Duration::from_millis(500);
/// How often a connection's route and its peer's membership are checked.
const CHECK: Duration = Duration::from_millis(500);

/// The framed connections of one node.
pub struct Mesh {
    lines: Lines,
    serving: OnceLock<Serving>,
}

struct Serving {
    cluster: String,
    /// Weak, because the handler owns the cluster.
    handler: Weak<dyn Handler>,
    stripes: Vec<Mutex<BTreeMap<NodeId, Slot>>>,
    stop: CancellationToken,
}

#[derive(Default)]
struct Slot {
    /// With the node that has dialled it.
    link: Option<(Arc<Link>, NodeId)>,
    next_dial: Option<Instant>,
    /// As last logged.
    is_connected: Option<bool>,
}

impl Slot {
    /// Logs the outcome of a handshake, if that changes how requests travel.
    fn report(&mut self, node: NodeId, stripe: u8, failure: Option<&io::Error>) {
        let failure = failure.filter(|_| !self.link.as_ref().is_some_and(|(link, _)| link.is_usable()));
        if self.is_connected.replace(failure.is_none()) == Some(failure.is_none()) {
            return;
        }
        if let Some(error) = failure {
            tracing::info!(
                node = node.0,
                stripe,
                error = chain(error),
                "cannot open a framed connection to a node, which may be down or not upgraded; falling back to gRPC"
            );
        } else {
            tracing::info!(node = node.0, stripe, "opened a framed connection to a node");
        }
    }

    /// If both nodes have dialled, both choose the connection of the lower one, and the other node retires its own.
    fn offer(&mut self, link: Arc<Link>, dialler: NodeId, me: NodeId) {
        let stays = self.link.as_ref().is_some_and(|(current, by)| current.is_usable() && *by < dialler);
        let spare = if stays { Some((link, dialler)) } else { self.link.replace((link, dialler)) };
        if let Some((spare, _)) = spare.filter(|(_, by)| *by == me) {
            spare.retire();
        }
    }
}

/// How a peer was reached when a connection was made. The connection retires once that changes.
struct Route {
    node: NodeId,
    moved: CancellationToken,
    path: Option<PeerPath>,
    transport: Transport,
}

impl Mesh {
    pub(crate) const fn new(lines: Lines) -> Self {
        Self { lines, serving: OnceLock::new() }
    }

    /// Makes and accepts connections from now on, until `stop` is cancelled. The returned future owns the handler until then.
    /// The peer listener allows `connections`.
    pub fn start(
        &self,
        cluster: String,
        handler: Arc<dyn Handler>,
        connections: u64,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let allowed = usize::try_from(connections / CONNECTIONS_PER_STRIPE).unwrap_or(MAX_STRIPES);
        let stripes = (0..(workers / 2).min(allowed).clamp(1, MAX_STRIPES)).map(|_| Mutex::default()).collect();
        self.serving.get_or_init(|| Serving {
            cluster,
            handler: Arc::downgrade(&handler),
            stripes,
            stop: stop.clone(),
        });
        async move {
            stop.cancelled().await;
            drop(handler);
        }
    }

    /// A link to a node, if there is one. The requests of one thread use the same link, and so share its writes.
    pub(crate) fn link(self: &Arc<Self>, node: NodeId) -> Option<Arc<Link>> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed));
        let serving = self.serving.get()?;
        let stripe = THREAD.with(|thread| thread % serving.stripes.len());
        self.link_on(serving, node, stripe).or_else(|| self.link_on(serving, node, 0))
    }

    fn link_on(self: &Arc<Self>, serving: &Serving, node: NodeId, stripe: usize) -> Option<Arc<Link>> {
        let mut slots = serving.stripes.get(stripe)?.lock();
        let slot = slots.entry(node).or_default();
        if let Some((link, _)) = slot.link.as_ref().filter(|(link, _)| link.is_usable()) {
            return Some(Arc::clone(link));
        }
        let now = Instant::now();
        if slot.next_dial.is_none_or(|next| next <= now) {
            slot.next_dial = Some(now + HANDSHAKE_TIMEOUT + REDIAL);
            let (mesh, stripe) = (Arc::clone(self), u8::try_from(stripe).ok()?);
            tokio::spawn(serving.stop.clone().run_until_cancelled_owned(async move {
                if let Err(error) = Box::pin(mesh.dial(node, stripe)).await {
                    tracing::debug!(node = node.0, %error, "a framed connection to a node failed");
                }
            }));
        }
        None
    }

    async fn dial(&self, node: NodeId, stripe: u8) -> io::Result<()> {
        let Some(serving) = self.serving.get() else { return Ok(()) };
        let (route, me) = (self.route(node), self.lines.book().me());
        let connecting = Box::pin(async {
            let (mut socket, is_two_way) = self.lines.connect(node).await?;
            let hello = Hello { cluster: serving.cluster.clone(), from: me, to: node, stripe, is_two_way };
            hello.offer(&mut socket).await?;
            io::Result::Ok((socket, is_two_way))
        });
        let connected = timeout(HANDSHAKE_TIMEOUT, route.moved.run_until_cancelled(connecting)).await;
        serving.update(node, stripe, |slot| slot.next_dial = Some(Instant::now() + REDIAL));
        let Some(connected) = connected.unwrap_or_else(|elapsed| Some(Err(elapsed.into()))) else { return Ok(()) };
        serving.update(node, stripe, |slot| slot.report(node, stripe, connected.as_ref().err()));
        let (socket, is_two_way) = connected?;
        let link = Arc::<Link>::default();
        serving.update(node, stripe, |slot| slot.offer(Arc::clone(&link), me, me));
        let handler = serving.handler.upgrade().filter(|_| is_two_way);
        self.supervise(socket, link, handler, &route, &CancellationToken::new()).await
    }

    /// Serves an authorized connection until it ends. It retires once `shutdown` is cancelled.
    pub async fn accept(
        &self,
        mut socket: Box<dyn Socket>,
        has_certificate: bool,
        shutdown: &CancellationToken,
    ) -> io::Result<()> {
        let Some(serving) = self.serving.get() else { return Ok(()) };
        let book = self.lines.book();
        let accepting = async {
            let admits = |hello: &Hello| {
                hello.cluster == serving.cluster && hello.to == book.me() && !book.is_fenced(hello.from)
            };
            let hello = timeout(HANDSHAKE_TIMEOUT, Hello::accept(&mut socket, admits)).await??;
            let (route, link) = (self.route(hello.from), Arc::<Link>::default());
            // This node's requests need the same protection as on a connection that it dials.
            if hello.is_two_way && route.path.is_some() && (has_certificate || !self.lines.dialer().uses_tls()) {
                serving.update(hello.from, hello.stripe, |slot| {
                    slot.offer(Arc::clone(&link), hello.from, hello.to);
                    slot.report(hello.from, hello.stripe, None);
                });
            }
            self.supervise(socket, link, serving.handler.upgrade(), &route, shutdown).await
        };
        serving.stop.run_until_cancelled(accepting).await.unwrap_or(Ok(()))
    }

    fn route(&self, node: NodeId) -> Route {
        // Before the path is looked up, so that a move in between retires the connection.
        let moved = self.lines.moved(node);
        Route {
            node,
            moved,
            path: self.lines.path(node, Listener::Peer).ok(),
            transport: self.lines.dialer().transport(),
        }
    }

    /// The driver gets a task of its own, so that its many wake-ups poll none of these conditions.
    async fn supervise(
        &self,
        socket: Box<dyn Socket>,
        link: Arc<Link>,
        handler: Option<Arc<dyn Handler>>,
        route: &Route,
        shutdown: &CancellationToken,
    ) -> io::Result<()> {
        let mut driving = AbortOnDropHandle::new(tokio::spawn(driver::run(socket, Arc::clone(&link), handler)));
        while !self.lines.book().is_fenced(route.node) {
            let is_outdated = route.moved.is_cancelled()
                || shutdown.is_cancelled()
                || self.lines.path(route.node, Listener::Peer).ok() != route.path
                || self.lines.dialer().transport() != route.transport;
            if is_outdated {
                link.retire();
            }
            tokio::select! {
                ended = &mut driving => return ended?,
                () = route.moved.cancelled(), if !is_outdated => {}
                () = shutdown.cancelled(), if !is_outdated => {}
                () = sleep(CHECK) => {}
            }
        }
        Err(io::Error::other("the cluster was recovered without the node"))
    }
}

impl Serving {
    /// A peer with more workers has stripes that this node lacks. They carry only that peer's requests.
    fn update(&self, node: NodeId, stripe: u8, change: impl FnOnce(&mut Slot)) {
        if let Some(slots) = self.stripes.get(usize::from(stripe)) {
            change(slots.lock().entry(node).or_default());
        }
    }
}
