//! The handshake: the dialler sends a [`Hello`], the listener accepts it or closes the connection, and the dialler confirms.

use std::io;

use bytes::BufMut;
use thermocline_shard::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Socket;
use super::codec::violation;

/// Starts each step. Its first byte differs from those of HTTP/2 and TLS. It is as long as the preface of HTTP/2, so a node that
/// serves only gRPC refuses it at once.
pub const PREFACE: &[u8; 24] = b"thermocline frames v1\r\n\n";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) cluster: String,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// Tells the parallel connections of two nodes apart.
    pub(crate) stripe: u8,
    /// Whether the dialler serves requests on this connection too.
    pub(crate) is_two_way: bool,
}

impl Hello {
    /// The dialler's steps.
    pub(crate) async fn offer(&self, socket: &mut impl Socket) -> io::Result<()> {
        let mut hello = PREFACE.to_vec();
        hello.put_u64(self.from.0);
        hello.put_u64(self.to.0);
        hello.put_u8(self.stripe);
        hello.put_u8(self.is_two_way.into());
        hello.put_u16(u16::try_from(self.cluster.len()).map_err(io::Error::other)?);
        hello.put_slice(self.cluster.as_bytes());
        send(socket, &hello).await?;
        read_preface(socket).await?;
        send(socket, PREFACE).await
    }

    /// The listener's steps. Without the confirmation, it could send requests to a dialler that has timed out long ago.
    pub(crate) async fn accept(socket: &mut impl Socket, admits: impl FnOnce(&Self) -> bool) -> io::Result<Self> {
        read_preface(socket).await?;
        let (from, to) = (NodeId(socket.read_u64().await?), NodeId(socket.read_u64().await?));
        let (stripe, is_two_way) = (socket.read_u8().await?, socket.read_u8().await? != 0);
        let mut cluster = vec![0; usize::from(socket.read_u16().await?)];
        socket.read_exact(&mut cluster).await?;
        let hello = Self { cluster: String::from_utf8_lossy(&cluster).into_owned(), from, to, stripe, is_two_way };
        if !admits(&hello) {
            return Err(violation("a hello for another cluster or node, or is fenced"));
        }
        send(socket, PREFACE).await?;
        read_preface(socket).await?;
        Ok(hello)
    }
}

async fn send(socket: &mut impl Socket, bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
}

async fn read_preface(socket: &mut impl Socket) -> io::Result<()> {
    let mut preface = [0; PREFACE.len()];
    socket.read_exact(&mut preface).await?;
    if preface == *PREFACE { Ok(()) } else { Err(violation("the preface of another protocol")) }
}
