//! The client side of `Replicas.Append`, with a codec that encodes large messages off the runtime's workers.
//!
//! tonic copies each message into its send buffer inside the connection's task, and its generated client takes no other codec.

use futures::Stream;
use prost::Message;
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::offload;
use tonic::client::Grpc;
use tonic::codec::{Codec, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstDecoder;

use crate::transport::PeerChannel;

const PATH: &str = "/thermocline.replica.v1.Replicas/Append";

/// Opens an `Append` stream.
pub(super) async fn open(
    channel: PeerChannel,
    requests: impl Stream<Item = wire::Appends> + Send + 'static,
) -> Result<Streaming<wire::AppendAnswers>, Status> {
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(|error| Status::unavailable(format!("cannot open a replication stream: {error}")))?;
    let response = client.streaming(Request::new(requests), PathAndQuery::from_static(PATH), AppendCodec).await?;
    Ok(response.into_inner())
}

struct AppendCodec;

impl Codec for AppendCodec {
    type Encode = wire::Appends;
    type Decode = wire::AppendAnswers;
    type Encoder = Self;
    type Decoder = ProstDecoder<wire::AppendAnswers>;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}

impl Encoder for AppendCodec {
    type Item = wire::Appends;
    type Error = Status;

    fn encode(&mut self, item: wire::Appends, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let bytes = item.encoded_len();
        let encoded = offload::if_large(bytes, move || {
            buffer.reserve(bytes);
            item.encode(buffer)
        });
        encoded.map_err(|error| Status::internal(format!("cannot encode log entries: {error}")))
    }
}
