//! The messages of a Status stream, with buffers that begin small. Those of the generated client have 8 KiB each for as long as the
//! stream lasts, and an operator has thousands of streams.

use thermocline_proto::v1::{NodeStatus, StatusRequest};
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// A buffer grows to what a message needs.
const FIRST_BYTES: usize = 256;

/// For the call [`Self::METHOD`].
pub(crate) struct StatusCodec;

impl StatusCodec {
    pub(crate) const METHOD: &str = "/thermocline.v1.Admin/Status";
}

impl Codec for StatusCodec {
    type Encode = StatusRequest;
    type Decode = NodeStatus;
    type Encoder = ProstEncoder<StatusRequest>;
    type Decoder = ProstDecoder<NodeStatus>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(FIRST_BYTES, FIRST_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(FIRST_BYTES, FIRST_BYTES))
    }
}
