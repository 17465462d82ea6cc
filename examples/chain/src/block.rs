//! Blocks, encoded as Protocol Buffers.

use bytes::Bytes;
use prost::Message;
use ring::digest::{SHA256, digest};

/// The last block of a chain. The default is the empty chain.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Tip {
    /// The first block has height 1.
    #[prost(uint64, tag = "1")]
    pub height: u64,
    /// The SHA-256 of the encoded block.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
}

/// A change of the state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Write {
    /// The key, without the state's prefix.
    #[prost(string, tag = "1")]
    pub key: String,
    /// `None` deletes the key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// The changes that follow a parent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Block {
    /// The chain that it extends.
    #[prost(message, required, tag = "1")]
    pub parent: Tip,
    /// At most one for each key.
    #[prost(message, repeated, tag = "2")]
    pub writes: Vec<Write>,
}

impl Block {
    /// The chain that ends with this block.
    pub fn tip(&self) -> Tip {
        let hash = digest(&SHA256, &self.encode_to_vec());
        Tip { height: self.parent.height + 1, hash: Bytes::copy_from_slice(hash.as_ref()) }
    }
}

/// A block, and the writes that restore its parent's state.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredBlock {
    #[prost(message, required, tag = "1")]
    pub(crate) block: Block,
    #[prost(message, repeated, tag = "2")]
    pub(crate) undo: Vec<Write>,
}
