//! The task of one connection: it reads frames, runs the peer's requests, and writes what has been queued.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::future::{AbortHandle, Abortable, BoxFuture, Join, Ready, abortable, join};
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::task::coop::{has_budget_remaining, unconstrained};
use tokio::time::{Interval, MissedTickBehavior};

use super::Socket;
use super::codec::{Decoder, Kind, Method, violation};
use super::link::{Link, MAX_REQUESTS, Responder};
use super::outbox::{Batch, PART_BYTES};

/// Each end pings once a tick. Timeouts count ticks, so a pause of this process does not expire them.
const TICK: Duration = Duration::from_secs(1);
/// After this many ticks without input, new requests avoid the link: their outcome would be unknown if the peer is dead.
const SILENT_TICKS: u32 = 3;
/// The connection is closed after this many ticks without input, or without a reply to its `GoAway`.
const DEAD_TICKS: u32 = 10;
/// It is also closed if the peer reads nothing for this many.
const BLOCKED_TICKS: u32 = 30;

/// The least room for a read.
const READ_BYTES: usize = 32 << 10;
/// The input and the requests that one turn handles before other tasks run.
const TURN_BYTES: usize = 1 << 20;
const TURN_REQUESTS: usize = 128;
/// The most scheduler turns that a write waits for further frames.
const GATHER_TURNS: u32 = 4;
/// A write buffer that has grown beyond this is freed after use.
const KEPT_BYTES: usize = 2 * PART_BYTES;

/// Serves the requests of peers.
pub trait Handler: Send + Sync {
    /// The future runs in the connection's task, so it must not block. That of a call is dropped if the call is cancelled.
    fn serve(&self, method: Method, request: Bytes, responder: Responder) -> io::Result<BoxFuture<'_, ()>>;
}

/// Drives a connection until it ends. Dropping the future closes the link too. Without a handler, the peer may send no request.
pub(crate) fn run(
    socket: Box<dyn Socket>,
    link: Arc<Link>,
    handler: Option<Arc<dyn Handler>>,
) -> impl Future<Output = io::Result<()>> + Send {
    let closing = CloseOnDrop(link);
    async move {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut driver = Driver {
            socket,
            link: &closing.0,
            handler: handler.as_deref(),
            decoder: Decoder::default(),
            requests: Requests::new(),
            writer: Writer::default(),
            ticks,
            silent_ticks: 0,
            retiring_ticks: 0,
            is_peer_retired: false,
            is_drained: false,
        };
        poll_fn(move |context| driver.poll(context)).await
    }
}

struct CloseOnDrop(Arc<Link>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Wakes the task once the worker has run its other ready tasks and has polled for I/O. An idle worker does so at once.
pub fn wake_next_turn(waker: &Waker) {
    let _pending = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker));
}

struct Driver<'a> {
    socket: Box<dyn Socket>,
    link: &'a Arc<Link>,
    handler: Option<&'a (dyn Handler + 'static)>,
    decoder: Decoder,
    requests: Requests<'a>,
    writer: Writer,
    ticks: Interval,
    silent_ticks: u32,
    retiring_ticks: u32,
    is_peer_retired: bool,
    /// Both ends have retired, and every response is written or received.
    is_drained: bool,
}

impl Driver<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.link.unregister_driver();
        while self.ticks.poll_tick(context).is_ready() {
            self.tick()?;
        }
        // Input first, so that a request which arrives together with its cancellation never starts.
        if self.poll_input(context)?.is_ready() {
            return Poll::Ready(Ok(()));
        }
        if let Some(handler) = self.handler {
            self.requests.advance(handler, self.link, context)?;
        }
        if !self.is_drained {
            // The requests may have used up the task's budget.
            let writing = unconstrained(poll_fn(|context| self.writer.poll(&mut self.socket, self.link, context)));
            ready!(pin!(writing).poll(context))?;
            self.is_drained = self.is_peer_retired && self.requests.is_empty() && !self.link.awaits_responses();
        }
        if self.is_drained {
            // The peer closes first. Closing with unread input would reset the connection, and could discard the last responses.
            ready!(Pin::new(&mut self.socket).poll_shutdown(context))?;
        }
        Poll::Pending
    }

    fn tick(&mut self) -> io::Result<()> {
        self.silent_ticks += 1;
        self.writer.blocked_ticks += 1;
        self.retiring_ticks += u32::from(self.link.is_retired() && !self.is_peer_retired);
        let is_silent = self.silent_ticks >= SILENT_TICKS;
        if self.silent_ticks.max(self.retiring_ticks) >= DEAD_TICKS
            || self.writer.blocked_ticks >= BLOCKED_TICKS
            || (is_silent && self.link.is_retired())
        {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer does not respond"));
        }
        self.link.set_silent(is_silent);
        self.link.signal(Kind::Ping, 0);
        if self.decoder.input.is_empty() {
            // A large frame may have grown it.
            self.decoder.input = BytesMut::new();
        }
        Ok(())
    }

    /// Ready at the end of the input.
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut total = self.requests.arrived_bytes;
        while total < TURN_BYTES {
            self.decoder.input.reserve(READ_BYTES);
            let bytes = ready!(pin!(self.socket.read_buf(&mut self.decoder.input)).poll(context))?;
            if bytes == 0 {
                return Poll::Ready(Ok(()));
            }
            total += bytes;
            if std::mem::take(&mut self.silent_ticks) >= SILENT_TICKS {
                self.link.set_silent(false);
            }
            while let Some((kind, id, payload)) = self.decoder.next_frame()? {
                self.receive(kind, id, payload)?;
            }
        }
        wake_next_turn(context.waker());
        Poll::Pending
    }

    fn receive(&mut self, kind: Kind, id: u64, payload: Bytes) -> io::Result<()> {
        match kind {
            Kind::Request(_) if self.is_peer_retired || self.handler.is_none() => {
                return Err(violation("a request on a connection that takes none"));
            }
            Kind::Request(method) => self.requests.add(id, method, payload)?,
            Kind::Cancel => self.requests.cancel(id),
            Kind::Delayed => self.link.deliver(id, None),
            Kind::Response | Kind::LastPart => self.link.deliver(id, Some(payload)),
            Kind::Part | Kind::Ping => {}
            Kind::GoAway => {
                self.is_peer_retired = true;
                self.link.retire();
            }
        }
        Ok(())
    }
}

/// A request that waits, with its id.
type Waiting<'a> = Join<Ready<u64>, Abortable<BoxFuture<'a, ()>>>;

/// The peer's open requests.
struct Requests<'a> {
    /// Not started yet, in the order of their ids.
    arrived: VecDeque<(u64, Method, Bytes)>,
    arrived_bytes: usize,
    /// With one more that never ends: a set that has polled all its futures wakes its own task, and with it an idle worker.
    waiting: FuturesUnordered<Waiting<'a>>,
    /// `None` for an append, which runs to its end: Raft keeps the entries anyway, and a follower bounds them by its open requests.
    handles: BTreeMap<u64, Option<AbortHandle>>,
}

impl<'a> Requests<'a> {
    fn new() -> Self {
        let endless: BoxFuture<'a, ()> = Box::pin(std::future::pending());
        let waiting = FuturesUnordered::from_iter([join(futures::future::ready(0), abortable(endless).0)]);
        Self { arrived: VecDeque::new(), arrived_bytes: 0, waiting, handles: BTreeMap::new() }
    }

    fn is_empty(&self) -> bool {
        self.arrived.is_empty() && self.handles.is_empty()
    }

    fn add(&mut self, id: u64, method: Method, payload: Bytes) -> io::Result<()> {
        // With a margin, because cancelled appends go on.
        if self.arrived.len() + self.handles.len() >= 2 * MAX_REQUESTS {
            return Err(violation("too many requests"));
        }
        self.arrived_bytes += payload.len();
        self.arrived.push_back((id, method, payload));
        Ok(())
    }

    fn cancel(&mut self, id: u64) {
        if let Some(Some(handle)) = self.handles.get(&id) {
            handle.abort();
            self.handles.remove(&id);
        } else if let Ok(index) = self.arrived.binary_search_by_key(&id, |request| request.0) {
            self.arrived_bytes -= self.arrived.remove(index).map_or(0, |request| request.2.len());
        }
    }

    fn advance(&mut self, handler: &'a dyn Handler, link: &Arc<Link>, context: &mut Context<'_>) -> io::Result<()> {
        // Earlier requests first, so that new ones cannot take the task's whole budget.
        self.resume(context);
        if self.arrived.is_empty() {
            return Ok(());
        }
        for _ in 0..TURN_REQUESTS {
            let Some((id, method, payload)) = self.arrived.pop_front() else { break };
            self.arrived_bytes -= payload.len();
            let mut serving = handler.serve(method, payload, Responder { link: Arc::clone(link), id })?;
            // A cached read ends in its first poll, and needs no waker and no entry.
            if serving.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                let (serving, handle) = abortable(serving);
                self.handles.insert(id, (method == Method::Call).then_some(handle));
                self.waiting.push(join(futures::future::ready(id), serving));
            }
            if !has_budget_remaining() {
                break;
            }
        }
        if !self.arrived.is_empty() {
            wake_next_turn(context.waker());
        }
        self.resume(context);
        Ok(())
    }

    fn resume(&mut self, context: &mut Context<'_>) {
        while self.waiting.len() > 1 {
            if !has_budget_remaining() {
                return wake_next_turn(context.waker());
            }
            let Poll::Ready(Some((id, _))) = self.waiting.poll_next_unpin(context) else { return };
            self.handles.remove(&id);
        }
    }
}

#[derive(Default)]
struct Writer {
    batch: Batch,
    written: usize,
    /// The turns that the next batch has waited, and its size at the last one.
    turns: u32,
    gathered: usize,
    blocked_ticks: u32,
}

impl Writer {
    /// Ready when everything is written. The next frame then wakes the task.
    fn poll(&mut self, socket: &mut Box<dyn Socket>, link: &Link, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut has_written = false;
        loop {
            ready!(self.poll_batch(socket, context))?;
            let Poll::Ready(bytes) = link.poll_ready_bytes(context) else { return Poll::Ready(Ok(())) };
            // A batch waits for as long as each turn adds to it, so its size follows the load.
            if has_written || (bytes > self.gathered && bytes < PART_BYTES && self.turns < GATHER_TURNS) {
                (self.turns, self.gathered) = (self.turns + 1, bytes);
                wake_next_turn(context.waker());
                return Poll::Pending;
            }
            (self.turns, self.gathered, has_written) = (0, 0, true);
            link.take(&mut self.batch);
        }
    }

    fn poll_batch(&mut self, socket: &mut Box<dyn Socket>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.batch.bytes.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.batch.bytes.len() {
            let bytes = ready!(Pin::new(&mut *socket).poll_write(context, &self.batch.bytes[self.written..]))?;
            if bytes == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            (self.written, self.blocked_ticks) = (self.written + bytes, 0);
        }
        ready!(Pin::new(socket).poll_flush(context))?;
        if self.batch.bytes.capacity() > KEPT_BYTES {
            self.batch = Batch::default();
        }
        self.batch.bytes.clear();
        self.batch.held.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }
}
