//! The session of an edge's client, on an Active node. Its replies carry checkpoints for the edge's [`Proxy`](crate::Proxy).
//!
//! Sessions share a transport, so both ends always take their messages. Backpressure comes from a window for each session and direction.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use futures::channel::mpsc::Sender;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use thermocline_structures::Protocol;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::session::Session;
use crate::{Frontend, Gate, Link};

/// The size at which a message in either direction is full.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;
/// The most data that one end has sent and the other has not consumed. It is part of the protocol.
pub(crate) const WINDOW_BYTES: u64 = 128 << 10;
/// Consuming this much is worth a message without data.
pub(crate) const WINDOW_UPDATE_BYTES: u64 = WINDOW_BYTES / 4;

/// The data that the window has room for.
pub(crate) const fn credit(sent_bytes: u64, consumed_bytes: u64) -> usize {
    WINDOW_BYTES.saturating_sub(sent_bytes.saturating_sub(consumed_bytes)) as usize
}

/// A part of a session's input.
#[derive(Debug)]
pub struct Forwarded {
    /// RESP, cut anywhere.
    pub data: Bytes,
    /// The output that the edge has passed on.
    pub consumed_bytes: u64,
    /// Whether the client has ended its input.
    pub has_ended: bool,
}

/// The state of a session at a moment when it had answered all of its commands.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// The length of its input so far.
    pub received_bytes: u64,
    /// The selected database.
    pub database: u8,
    /// The encoding of replies.
    pub protocol: Protocol,
    /// The prefixes of the names that a cache may serve. Empty without a login, in a transaction, and while the session watches or tracks keys,
    /// is subscribed or has its replies turned off.
    pub readable: Vec<Bytes>,
}

/// A part of a session's output.
#[derive(Debug, Default)]
pub struct Relayed {
    /// RESP, cut anywhere.
    pub data: Vec<u8>,
    /// The input that the session has read.
    pub consumed_bytes: u64,
    /// Whether the client may stay silent.
    pub is_logged_in: bool,
    /// It travels with the last reply, so that the edge has it before the client's next command.
    pub checkpoint: Option<Checkpoint>,
}

/// The buffers between a session and its edge.
#[derive(Default)]
pub(crate) struct Relay {
    unread: BytesMut,
    has_input_ended: bool,
    received_bytes: u64,
    /// The input at the latest message.
    acknowledged_bytes: u64,
    /// The input at the latest checkpoint.
    reported_bytes: Option<u64>,
    next: Relayed,
    written_bytes: u64,
    /// The output that the edge has passed on.
    delivered_bytes: u64,
    is_closed: bool,
}

impl Relay {
    /// Takes all messages. Ready if the edge has gone, or has exceeded the window.
    fn poll_abort(&mut self, commands: &mut BoxStream<'static, Forwarded>, context: &mut Context<'_>) -> Poll<()> {
        while let Some(next) = ready!(commands.poll_next_unpin(context))
            && (self.unread.len() + next.data.len()) as u64 <= WINDOW_BYTES
        {
            self.unread.extend_from_slice(&next.data);
            (self.delivered_bytes, self.has_input_ended) = (next.consumed_bytes, next.has_ended);
        }
        (self.has_input_ended, self.is_closed) = (true, true);
        Poll::Ready(())
    }

    fn has_message(&self) -> bool {
        !self.next.data.is_empty()
            || self.next.checkpoint.is_some()
            || self.received_bytes - self.acknowledged_bytes >= WINDOW_UPDATE_BYTES
    }

    fn take_message(&mut self) -> Relayed {
        self.acknowledged_bytes = self.received_bytes;
        Relayed { consumed_bytes: self.received_bytes, ..std::mem::take(&mut self.next) }
    }

    pub(crate) fn observe(&mut self, session: &Session, has_answered_all: bool) {
        self.next.is_logged_in = session.is_logged_in();
        if has_answered_all && self.reported_bytes.replace(self.received_bytes) != Some(self.received_bytes) {
            self.next.checkpoint = Some(session.checkpoint(self.received_bytes));
        }
    }
}

impl Frontend {
    /// As [`serve`](Self::serve), for a connection that an edge relays.
    #[doc(hidden)]
    pub fn serve_relayed(
        self: Arc<Self>,
        commands: BoxStream<'static, Forwarded>,
        mut replies: Sender<Relayed>,
        link: Box<dyn Link>,
        gate: Option<Box<dyn Gate>>,
    ) -> BoxFuture<'static, ()> {
        let (relay, shutdown) = (Arc::new(Mutex::new(Relay::default())), link.shutdown());
        let mut connection = self.connect(Box::new(RelayedStream(Arc::clone(&relay))), link, gate);
        connection.relay_through(Arc::clone(&relay));
        let (mut commands, mut serving) = (Some(commands), Some(Box::pin(connection.serve())));
        Box::pin(poll_fn(move |context| {
            if commands.take_if(|commands| relay.lock().poll_abort(commands, context).is_ready()).is_some() {
                shutdown.cancel();
            }
            loop {
                serving.take_if(|serving| serving.as_mut().poll(context).is_ready());
                let mut relay = relay.lock();
                if !relay.has_message() {
                    if relay.is_closed {
                        replies.close_channel();
                    }
                    return if serving.is_some() { Poll::Pending } else { Poll::Ready(()) };
                }
                let room = ready!(replies.poll_ready(context));
                let next = relay.take_message();
                relay.is_closed |= room.and_then(|()| replies.start_send(next)).is_err();
            }
        }))
    }
}

/// It needs no wakers: its task polls the connection after each message in either direction.
struct RelayedStream(Arc<Mutex<Relay>>);

impl AsyncRead for RelayedStream {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut relay = self.0.lock();
        if relay.unread.is_empty() && !relay.has_input_ended {
            relay.unread = BytesMut::new();
            return Poll::Pending;
        }
        let length = relay.unread.len().min(buffer.remaining());
        buffer.put_slice(&relay.unread[..length]);
        relay.unread.advance(length);
        relay.received_bytes += length as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RelayedStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut relay = self.0.lock();
        if relay.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = credit(relay.written_bytes, relay.delivered_bytes).min(CHUNK_BYTES - relay.next.data.len());
        let length = bytes.len().min(room);
        relay.next.data.extend_from_slice(&bytes[..length]);
        relay.written_bytes += length as u64;
        if length == 0 && !bytes.is_empty() { Poll::Pending } else { Poll::Ready(Ok(length)) }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().is_closed = true;
        Poll::Ready(Ok(()))
    }
}
