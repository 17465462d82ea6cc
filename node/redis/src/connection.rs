//! The I/O of one connection.
//!
//! Commands stop running while the output is full. Many clients write a whole pipeline before they read any reply, which `stall`
//! provides for.
//!
//! The end of the input may be a half-close, so the commands before it still run. If one of them is delayed, it is dropped with all
//! later ones: its client may have timed out, and have written the same keys through another connection since.
//!
//! A half-close follows the last command at once, and a timeout after a silence. Reads are dropped in the second case, which frees
//! the connection and tells their tier's queue that it is overloaded.

mod stall;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Buf;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use self::stall::Remedy;
use crate::Storage;
use crate::error::Result;
use crate::input::{Input, LARGE_READ_BYTES, ReadLimit};
use crate::memory::{ALLOWANCE, Reservation};
use crate::parser::{Malformed, Parser};
use crate::relay::Relay;
use crate::session::Session;

/// The most input that is read behind a blocked command. A disconnect behind more than this goes unnoticed.
const PARKED_INPUT_BYTES: usize = 1 << 20;
/// A client is disconnected after this long without progress in the middle of a reply or a command.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a client to read its last replies when the node closes the connection.
pub(crate) const LINGER: Duration = Duration::from_millis(250);
/// Input that ends later than this into a read is taken for a client's timeout.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(200);

/// A byte stream to a client.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Waits for the revocation of the current login. It stays registered between commands, because connections share the token.
#[derive(Default)]
struct Revocation(Option<(CancellationToken, Pin<Box<WaitForCancellationFutureOwned>>)>);

impl Revocation {
    fn follow(&mut self, token: Option<&CancellationToken>) {
        if self.0.as_ref().map(|(followed, _)| followed) != token {
            self.0 = token.map(|token| (token.clone(), Box::pin(token.clone().cancelled_owned())));
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().map_or(Poll::Pending, |(_, revoked)| revoked.as_mut().poll(context))
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    session: Session,
    parser: Parser,
    /// Covers the parser's incomplete command and the session's queue.
    command_memory: Reservation,
    /// Held from the start of a large command until it has run.
    admission: Option<OwnedSemaphorePermit>,
    input: Input,
    storage: Arc<dyn Storage>,
    needs_flush: bool,
    /// Ends the [`HALF_CLOSE_GRACE`] of the running reads. Postponing a timer takes no lock, unlike arming a new one.
    grace: Option<Pin<Box<Sleep>>>,
    /// Set if an edge relays the connection.
    relay: Option<Arc<Mutex<Relay>>>,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>, session: Session) -> Self {
        Self {
            stream,
            parser: Parser::default(),
            command_memory: session.output.reservation(ALLOWANCE),
            admission: None,
            input: Input::new(Arc::clone(&session.frontend.pool), Arc::clone(&session.frontend.statistics)),
            storage: Arc::clone(&session.frontend.storage),
            needs_flush: false,
            grace: None,
            relay: None,
            session,
        }
    }

    pub(crate) fn relay_through(&mut self, relay: Arc<Mutex<Relay>>) {
        self.session.client.details.lock().is_relayed = true;
        self.relay = Some(relay);
    }

    pub(crate) async fn serve(mut self) {
        if self.exchange().await.is_ok() {
            // The connection ends either way.
            let _ = timeout(LINGER, close(&mut self.stream, self.session.output.unsent())).await;
        }
    }

    async fn exchange(&mut self) -> io::Result<()> {
        let mut closed = pin!(self.session.client.closed.clone().cancelled_owned());
        let (mut revocation, mut stalled) = (Revocation::default(), Duration::ZERO);
        loop {
            self.work().await;
            if let Some(probe) = self.session.probe.take() {
                // The client would take the probe for the reply to a further command.
                let input = unconstrained(poll_fn(|context| Poll::Ready(self.poll_read(context)))).await?;
                if input.is_pending() && self.input.buffer.is_empty() && self.parser.held_bytes() == 0 {
                    self.session.output.push(&probe.into());
                }
            }
            if self.input.has_ended {
                self.session.abandon_parked();
            }
            // The socket usually takes all replies at once, which saves a round of this loop.
            let _ = poll_fn(|context| Poll::Ready(self.poll_write(context))).await?;
            let is_sending = self.needs_flush || !self.session.output.unsent().is_empty();
            let is_idle = self.input.buffer.is_empty() && !self.session.has_queue();
            let is_done = self.session.has_quit || (self.input.has_ended && is_idle);
            if self.session.is_over() || (is_done && !is_sending) {
                return Ok(());
            }
            if let Some(relay) = &self.relay {
                relay.lock().observe(&self.session, is_idle && !is_sending && !self.session.is_parked());
            }
            let can_stall = is_sending || (self.parser.held_bytes() > 0 && !self.session.is_parked());
            revocation.follow(self.session.revoked());
            let check_after = self.stall_check_interval();
            tokio::select! {
                biased;
                progress = poll_fn(|context| self.poll_progress(context)) => {
                    progress?;
                    stalled = Duration::ZERO;
                }
                () = &mut closed => return Ok(()),
                () = poll_fn(|context| revocation.poll(context)) => {}
                () = async { sleep(check_after).await }, if can_stall => {
                    stalled += check_after;
                    match self.remedy(stalled) {
                        Remedy::Wait => {}
                        Remedy::RunOn => self.session.output.grant_credit(usize::MAX),
                        Remedy::Refuse => {
                            let closed = self.session.client.closed.clone();
                            return closed.run_until_cancelled(Box::pin(self.refuse_rest())).await.unwrap_or(Ok(()));
                        }
                        Remedy::Disconnect => {
                            self.session.frontend.statistics.slow_clients.add(1);
                            return Err(io::ErrorKind::TimedOut.into());
                        }
                    }
                }
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Parses one round of commands, and runs them while the output has room.
    async fn work(&mut self) {
        if !self.session.has_queue() && !self.session.is_parked() {
            self.parse();
        }
        let had_commands = self.session.has_queue();
        if !self.run_unless_abandoned().await {
            return self.session.abandon_queue();
        }
        if self.session.is_parked() {
            self.admission = None;
        }
        if self.session.has_queue() || self.session.is_parked() {
            // The parser does not advance until the queue is empty, so a failure here leaves one round of input uncounted.
            self.command_memory.try_resize(self.parser.held_bytes() + self.session.queued_bytes());
            return;
        }
        if had_commands {
            self.release_command();
        }
        if let Err(error) = self.reserve_command().await {
            self.parser.skip(error);
            self.release_command();
        }
    }

    /// Runs the queued commands. Returns `false` if they were dropped, because their client seems to have gone.
    async fn run_unless_abandoned(&mut self) -> bool {
        let (limit, mut is_delayed) = (self.read_limit(), false);
        let has_only_reads = self.session.has_only_reads();
        let (mut has_started_grace, mut has_outlasted_grace) = (false, false);
        let grace = self.grace.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSE_GRACE)));
        let mut running = pin!(self.session.run_queue());
        poll_fn(|context| {
            if is_delayed && self.input.poll_end(&mut self.stream, limit, context).is_ready() {
                return Poll::Ready(false);
            }
            let polled = running.as_mut().poll(context);
            is_delayed |= self.storage.take_delay();
            // Further input may hold writes.
            let may_time_out =
                polled.is_pending() && has_only_reads && self.input.buffer.is_empty() && !self.input.has_ended;
            if may_time_out && !std::mem::replace(&mut has_started_grace, true) {
                grace.as_mut().reset(Instant::now() + HALF_CLOSE_GRACE);
            }
            if may_time_out && (has_outlasted_grace || grace.as_mut().poll(context).is_ready()) {
                // A spent task budget must not hide a half-close from the first look.
                let end = unconstrained(poll_fn(|context| self.input.poll_end(&mut self.stream, limit, context)));
                let has_ended = pin!(end).poll(context).is_ready();
                if has_ended && has_outlasted_grace && self.input.buffer.is_empty() {
                    return Poll::Ready(false);
                }
                has_outlasted_grace = true;
            }
            polled.map(|()| true)
        })
        .await
    }

    /// Reserves the memory of the incomplete command.
    async fn reserve_command(&mut self) -> Result<()> {
        let held = self.parser.held_bytes();
        // A command in the overdraft takes nothing from the others.
        let is_in_pool = held > ALLOWANCE && !self.session.frontend.pool.is_oversized(held);
        if is_in_pool && self.command_memory.bytes() <= ALLOWANCE && self.admission.is_none() {
            self.input.release();
            self.admission = Box::pin(self.session.frontend.pool.admit(held)).await;
        }
        self.command_memory.resize(held).await
    }

    fn release_command(&mut self) {
        self.command_memory.try_resize(0);
        // A transaction keeps its commands in memory, and must not wait behind those that need that memory.
        if !self.session.is_in_transaction() {
            self.admission = None;
        }
    }

    fn parse(&mut self) {
        self.parser.is_restricted = !self.session.is_logged_in();
        self.parser.max_string_bytes = self.session.frontend.max_string_bytes();
        let available = self.input.buffer.len().min(LARGE_READ_BYTES);
        let mut rest = &self.input.buffer[..available];
        while !rest.is_empty() && self.session.wants_commands() {
            match self.parser.parse(&mut rest) {
                Ok(Some(request)) => self.session.enqueue(request),
                Ok(None) => {}
                Err(Malformed(reason)) => {
                    self.session.enqueue(Err(format!("ERR Protocol error: {reason}").into()));
                    self.input.has_ended = true;
                    return self.input.buffer.clear();
                }
            }
        }
        let parsed = available - rest.len();
        self.input.buffer.advance(parsed);
        self.session.output.grant_credit(parsed);
    }

    /// Ready once bytes have moved in either direction, or there is work to do.
    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_written = self.poll_write(context)?.is_ready();
        let can_work = !self.session.output.is_full() && !self.session.has_quit;
        let has_commands =
            can_work && !self.session.is_parked() && (!self.input.buffer.is_empty() || self.session.has_queue());
        let has_input = has_commands || self.poll_read(context)?.is_ready();
        let has_messages = can_work && self.session.poll_messages(context).is_ready();
        // All input is read first: if it ends, the client is gone and must not pop an element.
        let can_resume = !has_input && self.session.poll_parked(context).is_ready();
        if has_written || has_input || has_messages || can_resume { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut progress = Poll::Pending;
        if !self.session.output.unsent().is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, self.session.output.unsent()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.session.output.mark_sent(written),
            }
            (self.needs_flush, progress) = (true, Poll::Ready(Ok(())));
        }
        if self.needs_flush && Pin::new(&mut self.stream).poll_flush(context)?.is_ready() {
            (self.needs_flush, progress) = (false, Poll::Ready(Ok(())));
        }
        progress
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let limit = self.read_limit();
        self.input.poll_read(&mut self.stream, limit, context)
    }

    fn read_limit(&self) -> ReadLimit {
        let bytes = match &self.session {
            session if session.is_parked() => PARKED_INPUT_BYTES,
            session if session.is_logged_in() => ALLOWANCE.max(session.frontend.pool.limit / 2),
            _ => ALLOWANCE,
        };
        ReadLimit { bytes, is_admitted: self.admission.is_some() }
    }
}

/// Closing a socket with unread input resets it, which can discard the last replies. So the input is drained first.
pub(crate) async fn close(stream: &mut Box<dyn Stream>, unsent: &[u8]) -> io::Result<()> {
    stream.write_all(unsent).await?;
    stream.shutdown().await?;
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}
