//! Joins the small writes of a gRPC connection.
//!
//! h2 flushes a response's message before its trailers, and each response by itself. Here a flush only schedules the write for the
//! scheduler's next turn, so they all share one system call and one TLS record. The owner must read, flush or shut down whenever it
//! is woken, as h2 does.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::task::AtomicWaker;
use thermocline_cluster::frames::driver::wake_next_turn;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// A write that would fill the buffer goes to the socket at once.
const MAX_BUFFERED_BYTES: usize = 16 << 10;
/// Room for the trailers that follow a message.
const TRAILER_BYTES: usize = 64;

pub(super) struct Corked<S> {
    stream: S,
    info: TcpConnectInfo,
    /// Freed after each flush, so that an idle connection has none.
    buffer: Vec<u8>,
    is_scheduled: bool,
    turn: Arc<Turn>,
}

#[derive(Default)]
struct Turn {
    has_come: AtomicBool,
    owner: AtomicWaker,
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.has_come.store(true, Ordering::Release);
        self.owner.wake();
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    pub(super) fn new(stream: S, info: TcpConnectInfo) -> Self {
        Self { stream, info, buffer: Vec::new(), is_scheduled: false, turn: Arc::default() }
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.buffer.drain(..written);
        }
        self.buffer = Vec::new();
        Poll::Ready(Ok(()))
    }

    /// Carries out the scheduled flush, if its turn has come.
    fn poll_scheduled(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.turn.has_come.load(Ordering::Acquire) {
            ready!(self.poll_drain(context))?;
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.turn.has_come.store(false, Ordering::Relaxed);
            self.is_scheduled = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S> Connected for Corked<S> {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, to);
        if read.is_pending() {
            // The client may wait for the buffered bytes.
            ready!(self.poll_scheduled(context))?;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.buffer.len() + bytes >= MAX_BUFFERED_BYTES {
            ready!(self.poll_drain(context))?;
        }
        if bytes >= MAX_BUFFERED_BYTES {
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        }
        if self.buffer.is_empty() {
            self.buffer.reserve(bytes + TRAILER_BYTES);
        }
        for slice in slices {
            self.buffer.extend_from_slice(slice);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_scheduled {
            if self.buffer.is_empty() {
                return Pin::new(&mut self.stream).poll_flush(context);
            }
            self.is_scheduled = true;
            self.turn.owner.register(context.waker());
            wake_next_turn(&Waker::from(Arc::clone(&self.turn)));
        }
        self.poll_scheduled(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn the_flushes_of_one_turn_share_a_write() {
        let (server, mut client) = tokio::io::duplex(100);
        let mut server = Corked::new(server, TcpConnectInfo { local_addr: None, remote_addr: None });
        for part in ["message", "trailers"] {
            server.write_all(part.as_bytes()).await.unwrap();
            server.flush().await.unwrap();
        }
        let mut received = Vec::new();
        assert!(client.read_buf(&mut received).now_or_never().is_none());
        tokio::select! {
            biased;
            _ = server.read_u8() => {}
            _ = client.read_buf(&mut received) => {}
        }
        assert_eq!(received, b"messagetrailers");
    }
}
