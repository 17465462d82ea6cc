//! The I/O of one connection.
//!
//! Commands stop running while the output is full. Reading goes on meanwhile, because many clients write a whole pipeline before
//! they read any reply.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::error::Result;
use crate::memory::{ALLOWANCE, Reservation};
use crate::parser::{Malformed, Parser};
use crate::session::Session;

/// The size of a read after one that filled its buffer, and the most input that is parsed ahead.
const LARGE_READ_BYTES: usize = 128 << 10;
/// The most input that is read behind a blocked command. A disconnect behind more than this goes unnoticed.
const PARKED_INPUT_BYTES: usize = 1 << 20;
/// A client is disconnected after this long without progress in the middle of a reply or a command.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a client to read its last replies when the node closes the connection.
const LINGER: Duration = Duration::from_millis(250);

/// A byte stream to a client.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    session: Session,
    parser: Parser,
    /// Covers the parser's incomplete command and the session's queue.
    command_memory: Reservation,
    /// Held from the start of a large command until it has run.
    admission: Option<OwnedSemaphorePermit>,
    input: BytesMut,
    input_memory: Reservation,
    expects_more: bool,
    has_input_ended: bool,
    needs_flush: bool,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>, session: Session) -> Self {
        Self {
            stream,
            parser: Parser::default(),
            command_memory: session.frontend.pool.reservation(ALLOWANCE),
            admission: None,
            input: BytesMut::new(),
            input_memory: session.frontend.pool.reservation(ALLOWANCE),
            expects_more: false,
            has_input_ended: false,
            needs_flush: false,
            session,
        }
    }

    pub(crate) async fn serve(mut self) {
        if self.exchange().await.is_ok() {
            // The connection ends either way.
            let _ = timeout(LINGER, self.close()).await;
        }
    }

    async fn exchange(&mut self) -> io::Result<()> {
        let mut closed = pin!(self.session.client.closed.clone().cancelled_owned());
        loop {
            self.work().await;
            if self.has_input_ended {
                self.session.abandon_parked();
            }
            // The socket usually takes all replies at once, which saves a round of this loop.
            let _ = poll_fn(|context| Poll::Ready(self.poll_write(context))).await?;
            let is_sending = self.needs_flush || !self.session.output.unsent().is_empty();
            let is_idle = self.input.is_empty() && !self.session.has_queue();
            let is_done = self.session.has_quit || (self.has_input_ended && is_idle);
            if self.session.is_over() || (is_done && !is_sending) {
                return Ok(());
            }
            let can_stall = is_sending || (self.parser.held_bytes() > 0 && !self.session.is_parked());
            let revoked = self.session.revoked().cloned();
            tokio::select! {
                biased;
                progress = poll_fn(|context| self.poll_progress(context)) => progress?,
                () = &mut closed => return Ok(()),
                () = async { if let Some(token) = &revoked { token.cancelled().await } else { pending().await } } => {}
                () = async { sleep(STALL_TIMEOUT).await }, if can_stall => {
                    self.session.frontend.statistics.slow_clients.add(1);
                    return Err(io::ErrorKind::TimedOut.into());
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
        self.session.run_queue().await;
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

    /// Reserves the memory of the incomplete command.
    async fn reserve_command(&mut self) -> Result<()> {
        let held = self.parser.held_bytes();
        if held > ALLOWANCE && self.command_memory.bytes() <= ALLOWANCE && self.admission.is_none() {
            self.release_input();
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
        let available = self.input.len().min(LARGE_READ_BYTES);
        let mut rest = &self.input[..available];
        while !rest.is_empty() && self.session.wants_commands() {
            match self.parser.parse(&mut rest) {
                Ok(Some(request)) => self.session.enqueue(request),
                Ok(None) => {}
                Err(Malformed(reason)) => {
                    self.session.enqueue(Err(format!("ERR Protocol error: {reason}").into()));
                    self.has_input_ended = true;
                    return self.input.clear();
                }
            }
        }
        self.input.advance(available - rest.len());
    }

    /// Ready once bytes have moved in either direction, or there is work to do.
    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_written = self.poll_write(context)?.is_ready();
        let can_work = !self.session.output.is_full() && !self.session.has_quit;
        let has_commands =
            can_work && !self.session.is_parked() && (!self.input.is_empty() || self.session.has_queue());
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
        let was_large = self.expects_more;
        ready!(self.poll_read_once(context))?;
        // A pipeline that is a little longer than the small buffer would otherwise run as two batches.
        if self.expects_more && !was_large {
            let _ = self.poll_read_once(context)?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read_once(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(size) = self.reserve_input() else { return Poll::Pending };
        let polled = pin!(self.stream.read_buf(&mut (&mut self.input).limit(size))).poll(context)?;
        self.expects_more = polled == Poll::Ready(size);
        self.release_input();
        let read = ready!(polled);
        self.has_input_ended = read == 0;
        self.session.frontend.statistics.received_bytes.add(read);
        Poll::Ready(Ok(()))
    }

    /// Makes room for the next read and returns its size. `None`: the client must read its replies first.
    fn reserve_input(&mut self) -> Option<usize> {
        if self.has_input_ended {
            return None;
        }
        let pool = &self.session.frontend.pool;
        let limit = match &self.session {
            session if session.is_parked() => PARKED_INPUT_BYTES,
            session if session.is_logged_in() => ALLOWANCE.max(pool.limit / 2),
            _ => ALLOWANCE,
        };
        // The input of connections that wait for admission must not fill the pool.
        let reads_ahead = self.expects_more && (self.admission.is_some() || pool.used() < pool.limit / 2);
        let preferred = if reads_ahead { LARGE_READ_BYTES } else { ALLOWANCE };
        let size = [preferred, ALLOWANCE].into_iter().find(|size| {
            let peak = self.input_memory.bytes().max(self.input.len() + size);
            self.input.len() + size <= limit && self.input_memory.try_resize(peak)
        })?;
        self.input.reserve(size);
        Some(size)
    }

    fn release_input(&mut self) {
        if self.input.is_empty() && self.input_memory.bytes() > ALLOWANCE {
            self.input = BytesMut::new();
            self.input_memory.try_resize(0);
        }
    }

    /// Closing a socket with unread input resets it, which can discard the last replies. So the input is drained first.
    async fn close(&mut self) -> io::Result<()> {
        self.stream.write_all(self.session.output.unsent()).await?;
        self.stream.shutdown().await?;
        tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await.map(drop)
    }
}
