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
use tokio::time::{sleep, timeout};

use crate::memory::{ALLOWANCE, Reservation};
use crate::parser::{Malformed, Parser};
use crate::session::Session;

/// The size of a read after one that filled its buffer, and the most input that is parsed ahead.
const LARGE_READ_BYTES: usize = 128 << 10;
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
            // The socket usually takes all replies at once, which saves a round of this loop.
            let _ = poll_fn(|context| Poll::Ready(self.poll_write(context))).await?;
            let is_sending = self.needs_flush || !self.session.output.unsent().is_empty();
            let is_idle = self.input.is_empty() && !self.session.has_queue();
            let is_done = self.session.has_quit || (self.has_input_ended && is_idle);
            if self.session.is_over() || (is_done && !is_sending) {
                return Ok(());
            }
            let can_stall = is_sending || self.parser.held_bytes() > 0;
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
        if !self.session.has_queue() {
            self.parse();
        }
        self.session.run_queue().await;
        let held = self.parser.held_bytes() + self.session.queued_bytes();
        if self.session.has_queue() {
            // The parser does not advance until the queue is empty, so a failure here leaves one round of input uncounted.
            self.command_memory.try_resize(held);
        } else if let Err(error) = self.command_memory.resize(held).await {
            self.parser.skip(error);
            self.command_memory.try_resize(0);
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
        let has_commands = can_work && (!self.input.is_empty() || self.session.has_queue());
        let has_input = has_commands || self.poll_read(context)?.is_ready();
        let has_messages = can_work && self.session.poll_messages(context).is_ready();
        if has_written || has_input || has_messages { Poll::Ready(Ok(())) } else { Poll::Pending }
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
        let limit = if self.session.is_logged_in() { self.session.frontend.pool.limit / 2 } else { 0 }.max(ALLOWANCE);
        let preferred = if self.expects_more { LARGE_READ_BYTES } else { ALLOWANCE };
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
