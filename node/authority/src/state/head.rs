//! The replicated state apart from the rows.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use thermocline_authority_client::signing::{Hash, sha256};
use thermocline_authority_client::validation::check_membership;
use thermocline_proto::authority::v1::{self as wire, Checkpoint, Membership, Pruning, Restored};

use super::positions::Positions;
use crate::block::Block;
use crate::decoding;
use crate::error::Result;

/// A membership, and the block that its chain starts from.
#[derive(Debug, PartialEq)]
pub(crate) struct Epoch {
    pub(crate) membership: Membership,
    pub(crate) base_height: u64,
    pub(crate) base_block: Hash,
}

impl Epoch {
    pub(crate) const fn number(&self) -> u64 {
        self.membership.epoch
    }
}

/// The state after a block.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Head {
    pub(crate) height: u64,
    pub(crate) block: Hash,
    /// The epoch of the next block.
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) data: Data,
}

/// The part of a head that the witness leaves empty.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Data {
    pub(crate) state_hash: Bytes,
    pub(crate) positions: Positions,
    pub(crate) scrub_cursor: Bytes,
    pub(crate) pruning: Pruning,
    pub(crate) restored: Option<Restored>,
}

impl Data {
    pub(crate) fn is_restoring(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.next.is_some())
    }

    pub(super) fn version_floor(&self) -> u64 {
        self.restored.as_ref().map_or(0, |restored| restored.version_floor)
    }
}

impl Head {
    pub(crate) fn genesis(membership: Membership) -> Self {
        let block = sha256(&membership.encode_to_vec());
        Self {
            height: 0,
            block,
            epoch: Arc::new(Epoch { membership, base_height: 0, base_block: block }),
            data: Data::default(),
        }
    }

    /// The head after a block, before its writes are executed.
    pub(crate) fn child(&self, block: &Block) -> Self {
        let epoch = match block.next.clone() {
            Some(membership) => Arc::new(Epoch { membership, base_height: block.height, base_block: block.digest }),
            None => Arc::clone(&self.epoch),
        };
        Self { height: block.height, block: block.digest, epoch, data: self.data.clone() }
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { height: self.height, block: self.block.to_vec().into(), state_hash: self.data.state_hash.clone() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Data { state_hash, positions: Positions(positions), scrub_cursor, pruning, restored } = self.data.clone();
        // Until it is used, the encoding and so the state hash are those of validators that lack the field.
        let pruning = Some(pruning).filter(|pruning| *pruning != Pruning::default());
        let epoch = Some(wire::Epoch {
            membership: Some(self.epoch.membership.clone()),
            base_height: self.epoch.base_height,
            base_block: self.epoch.base_block.to_vec().into(),
        });
        let (height, block) = (self.height, self.block.to_vec().into());
        wire::Head { height, block, epoch, state_hash, positions, scrub_cursor, pruning, restored }.encode_to_vec()
    }

    pub(crate) fn decode(encoded: &[u8]) -> Result<Self> {
        let wire::Head { height, block, epoch, state_hash, positions, scrub_cursor, pruning, restored } =
            wire::Head::decode(encoded)?;
        let wire::Epoch { membership, base_height, base_block } = epoch.unwrap_or_default();
        let membership = membership.unwrap_or_default();
        check_membership(&membership)?;
        Ok(Self {
            height,
            block: decoding::hash(&block)?,
            epoch: Arc::new(Epoch { membership, base_height, base_block: decoding::hash(&base_block)? }),
            data: Data {
                state_hash,
                positions: Positions(positions),
                scrub_cursor,
                pruning: pruning.unwrap_or_default(),
                restored,
            },
        })
    }
}
