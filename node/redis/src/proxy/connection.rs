//! The I/O of one connection to an edge. Each direction has its own backpressure.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::BufMut;
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{sleep, timeout};

use super::Tunnel;
use super::router::Router;
use crate::connection::{LINGER, STALL_TIMEOUT, close};
use crate::relay::{CHUNK_BYTES, WINDOW_UPDATE_BYTES, credit};
use crate::{Forwarded, Link, Stream};

/// The bytes of one direction of the tunnel.
#[derive(Default)]
struct Flow {
    sent: u64,
    /// As the receiver has last reported.
    consumed: u64,
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    link: Box<dyn Link>,
    tunnel: Tunnel,
    router: Router,
    commands: Flow,
    replies: Flow,
    has_sent_end: bool,
    needs_flush: bool,
    is_admitted: bool,
    has_session_ended: bool,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>, link: Box<dyn Link>, tunnel: Tunnel, router: Router) -> Self {
        Self {
            stream,
            link,
            tunnel,
            router,
            commands: Flow::default(),
            replies: Flow::default(),
            has_sent_end: false,
            needs_flush: false,
            is_admitted: false,
            has_session_ended: false,
        }
    }

    pub(super) async fn serve(mut self) {
        if self.exchange().await.is_ok() {
            // The connection ends either way.
            let _ = timeout(LINGER, close(&mut self.stream, &[])).await;
        }
    }

    /// A shutdown ends the input, so the commands in flight still get their replies.
    async fn exchange(&mut self) -> io::Result<()> {
        let (mut shutdown, mut is_closing) = (pin!(self.link.shutdown().cancelled_owned()), false);
        loop {
            let is_sending = self.needs_flush || !self.router.output.is_empty();
            if self.has_session_ended && !is_sending {
                return Ok(());
            }
            self.link.set_busy(self.is_admitted && (is_sending || self.router.is_busy()));
            // The node refuses a stalled pipeline after its own timeout, and the client must get those errors.
            let stall_timeout =
                if is_closing || self.router.has_parsed_all() { STALL_TIMEOUT } else { 2 * STALL_TIMEOUT };
            tokio::select! {
                biased;
                () = &mut shutdown, if !is_closing => (is_closing, self.router.has_input_ended) = (true, true),
                progress = poll_fn(|context| self.poll_progress(context)) => progress?,
                () = async { sleep(stall_timeout).await }, if is_sending || is_closing => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Each of its steps returns whether it has made progress.
    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut has_moved = self.receive(context) | self.write(context)?;
        // The session also ends when its user loses a permission.
        if !self.has_session_ended {
            has_moved |= self.read(context)? | self.router.route() | self.forward(context);
        }
        if has_moved { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn receive(&mut self, context: &mut Context<'_>) -> bool {
        if self.has_session_ended {
            return false;
        }
        match self.tunnel.replies.poll_next_unpin(context) {
            Poll::Pending => return false,
            Poll::Ready(None) => self.has_session_ended = true,
            Poll::Ready(Some(relayed)) => {
                if relayed.is_logged_in && !std::mem::replace(&mut self.is_admitted, true) {
                    self.link.admit();
                }
                self.commands.consumed = relayed.consumed_bytes;
                self.replies.sent += relayed.data.len() as u64;
                self.router.receive(relayed);
            }
        }
        true
    }

    fn write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut has_moved = false;
        while !self.router.output.is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, &self.router.output)? {
                Poll::Pending => break,
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => self.router.mark_sent(written),
            }
            (self.needs_flush, has_moved) = (true, true);
        }
        if self.needs_flush && Pin::new(&mut self.stream).poll_flush(context)?.is_ready() {
            (self.needs_flush, has_moved) = (false, true);
        }
        Ok(has_moved)
    }

    fn read(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        if self.router.has_input_ended || !self.router.has_parsed_all() {
            return Ok(false);
        }
        self.router.input.reserve(CHUNK_BYTES);
        let polled = pin!(self.stream.read_buf(&mut (&mut self.router.input).limit(CHUNK_BYTES))).poll(context)?;
        self.router.has_input_ended = polled == Poll::Ready(0);
        Ok(polled.is_ready())
    }

    fn forward(&mut self, context: &mut Context<'_>) -> bool {
        let router = &mut self.router;
        let length = router.outbound.len().min(credit(self.commands.sent, self.commands.consumed));
        // Cached replies in the output only delay the update.
        let consumed_bytes = self.replies.sent.saturating_sub(router.output.len() as u64).max(self.replies.consumed);
        let is_due = length > 0
            || consumed_bytes - self.replies.consumed >= WINDOW_UPDATE_BYTES
            || router.has_forwarded_all() != self.has_sent_end;
        if !is_due || self.tunnel.commands.poll_ready(context).is_pending() {
            return false;
        }
        let rest = router.outbound.split_off(length);
        let data = std::mem::replace(&mut router.outbound, rest).into();
        self.commands.sent += length as u64;
        (self.replies.consumed, self.has_sent_end) = (consumed_bytes, router.has_forwarded_all());
        let message = Forwarded { data, consumed_bytes, has_ended: self.has_sent_end };
        // A session that takes no more commands may still have replies on their way.
        router.has_input_ended |= self.tunnel.commands.start_send(message).is_err();
        true
    }
}
