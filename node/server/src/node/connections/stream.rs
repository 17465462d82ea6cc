//! A socket that records its activity and can be aborted from outside.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::DropGuard;
use tonic::transport::server::{Connected, TcpConnectInfo};

use super::activity::Activity;

/// An accepted connection. It counts against its listener's limit until it is dropped.
pub struct Connection {
    stream: TcpStream,
    pub(super) activity: Arc<Activity>,
    /// Declared after `stream`, so that the descriptor is free when the acceptor learns of it.
    _closed: DropGuard,
}

impl Connection {
    pub(super) fn new(stream: TcpStream, activity: Arc<Activity>) -> Self {
        Self { stream, _closed: activity.closed.clone().drop_guard(), activity }
    }

    /// Makes a gRPC client reconnect after its first call past this age, if it can do so without a failed call.
    pub fn with_max_age(self, age: std::time::Duration) -> Self {
        self.activity.max_age.get_or_init(|| age);
        self
    }

    /// Waits for the client's first byte, and leaves it unread.
    pub(super) async fn peek(&mut self) -> io::Result<u8> {
        let mut first = [0];
        std::future::poll_fn(|context| self.socket(context)?.poll_peek(context, &mut ReadBuf::new(&mut first))).await?;
        Ok(first[0])
    }

    /// Sends TCP keepalive probes after this long without traffic.
    pub(super) fn keep_alive(&self, idle: std::time::Duration) {
        // It fails only for a connection that is already reset, which the first read reports.
        let _ = socket2::SockRef::from(&self.stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(idle));
    }

    fn socket(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        if self.activity.is_aborted(context.waker()) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        ready!(self.socket(context)?.poll_read(context, to))?;
        self.activity.record_read(to.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.socket(context)?.poll_write(context, bytes))?;
        self.activity.record_transfer(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.socket(context)?.poll_write_vectored(context, slices))?;
        self.activity.record_transfer(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
