//! A TCP connection as a pair of gRPC streams, and its dialling end. `relay` is the other end.

use std::io;

use bytes::BytesMut;
use futures::{Stream, StreamExt, stream};
use thermocline_proto::replica::v1::relay_client::RelayClient;
use thermocline_proto::replica::v1::{TunnelFrame, TunnelTarget};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tonic::Streaming;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

const FRAME_BYTES: usize = 64 << 10;

/// Connects to a node through the relay at the other end of `channel`.
pub(super) async fn open(
    channel: InterceptedService<Channel, impl Interceptor + Send + 'static>,
    target: TunnelTarget,
) -> io::Result<DuplexStream> {
    let (connection, far_end) = tokio::io::duplex(FRAME_BYTES);
    let (reader, writer) = tokio::io::split(far_end);
    let first = TunnelFrame { target: Some(target), ..TunnelFrame::default() };
    let response = RelayClient::new(channel).tunnel(stream::iter([first]).chain(read_frames(reader))).await;
    // As text, because tonic would take a status among the sources for the target's own response.
    let refused = |status| io::Error::new(io::ErrorKind::ConnectionRefused, format!("the relay failed: {status}"));
    tokio::spawn(write_frames(response.map_err(refused)?.into_inner(), writer));
    Ok(connection)
}

/// The bytes of a connection, until it ends or fails.
pub(super) fn read_frames(reader: impl AsyncRead + Unpin) -> impl Stream<Item = TunnelFrame> {
    stream::unfold((reader, BytesMut::new()), |(mut reader, mut buffer)| async move {
        buffer.reserve(FRAME_BYTES);
        reader.read_buf(&mut buffer).await.ok().filter(|bytes| *bytes > 0)?;
        Some((TunnelFrame { target: None, data: buffer.split().freeze() }, (reader, buffer)))
    })
}

/// Writes frames to a connection, and closes it when either fails. The protocol inside reports that.
pub(super) async fn write_frames(mut frames: Streaming<TunnelFrame>, mut writer: impl AsyncWrite + Unpin) {
    while let Ok(Some(frame)) = frames.message().await {
        if writer.write_all(&frame.data).await.is_err() {
            break;
        }
    }
    drop(writer.shutdown().await);
}
