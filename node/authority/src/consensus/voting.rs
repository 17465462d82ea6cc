//! Builds blocks, and decides which get this validator's vote. A block is durable before its vote is cast.
//!
//! Simplex takes a refusal as final, so a condition that may still change makes these functions wait.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use prost::Message;
use thermocline_authority_client::signing::Hash;
use thermocline_authority_client::validation::{Invalid, require};
use thermocline_proto::authority::v1::{self as wire, Membership};
use tokio::time::{Instant, sleep, timeout_at};

use super::network::Network;
use crate::Validator;
use crate::block::{self, Block, RequestId};
use crate::error::Result;
use crate::files::Fsync;
use crate::peers::Peers;
use crate::state::Epoch;

/// How many blocks ordering may be ahead of execution. Blocks without writes are exempt, so that finalization never waits.
const APPLY_WINDOW: u64 = 8;

pub(super) struct Voter {
    pub(super) validator: Arc<Validator>,
    pub(super) peers: Arc<Peers>,
    pub(super) epoch: Arc<Epoch>,
    pub(super) network: Arc<Network>,
}

impl Voter {
    pub(super) async fn propose(&self, parent: Hash) -> Result<Hash> {
        let deadline = Instant::now() + self.validator.options.heartbeat;
        let Some(height) = self.height_after(parent).await? else { return Ok(parent) };
        let ordered = self.unapplied_requests(parent).await?;
        let content = timeout_at(deadline, self.content(height, ordered)).await.unwrap_or_default();
        let block =
            wire::Block { height, parent: parent.to_vec().into(), tick: self.validator.proposed_tick(), ..content };
        let store = move |validator: &Validator| {
            let block = Arc::new(Block::decode(block.encode_to_vec().into())?);
            validator.blocks.put(&block, Fsync::Yes).map(|()| block.digest)
        };
        self.validator.blocking(store).await
    }

    pub(super) async fn verify(&self, parent: Hash, digest: Hash) -> Result<bool> {
        let Some(height) = self.height_after(parent).await? else { return Ok(digest == parent) };
        let (block, epoch) = (self.obtain(digest).await?, Arc::clone(&self.epoch));
        let candidate = Arc::clone(&block);
        match self
            .validator
            .blocking(move |validator| Ok(check(validator, &epoch, &candidate, (height, parent))))
            .await?
        {
            Ok(stale) => {
                while !self.is_wanted(&block, &stale) {
                    self.pause().await;
                }
                self.store(block).await.map(|()| true)
            }
            Err(reason) => {
                tracing::warn!(height, %reason, "the leader proposed an invalid block");
                self.validator.counters.faults.fetch_add(1, Ordering::Relaxed);
                Ok(false)
            }
        }
    }

    /// A notarized block is valid, so this only makes sure of a copy.
    pub(super) async fn certify(&self, digest: Hash) -> Result<()> {
        if self.validator.blocks.cached(&digest).is_some() {
            return Ok(());
        }
        self.store(self.obtain(digest).await?).await
    }

    /// Waits for something to propose.
    async fn content(&self, height: u64, ordered: HashSet<RequestId>) -> wire::Block {
        self.wait_for_execution(height).await;
        loop {
            let arrival = self.validator.proposable.notified();
            let requests = self.validator.mempool.lock().select(self.epoch.number(), ordered.clone());
            let content = wire::Block { next: self.approved_successor(), ..requests };
            if content != wire::Block::default() {
                return content;
            }
            arrival.await;
        }
    }

    /// `None` if the parent ends the epoch. It is then proposed again until it is finalized.
    async fn height_after(&self, parent: Hash) -> Result<Option<u64>> {
        if parent == self.epoch.base_block {
            return Ok(Some(self.epoch.base_height + 1));
        }
        let parent = self.obtain(parent).await?;
        Ok(parent.next.is_none().then_some(parent.height + 1))
    }

    /// The requests of the ancestors that may still be in the mempool. Missing one only wastes space.
    async fn unapplied_requests(&self, mut digest: Hash) -> Result<HashSet<RequestId>> {
        let (applied, mut requests) = (self.validator.state.height(), HashSet::new());
        for _ in 0..=APPLY_WINDOW {
            let Some(block) = self.validator.stored_block(digest).await? else { break };
            requests.extend(&block.requests);
            if block.height <= applied {
                break;
            }
            digest = block.parent;
        }
        Ok(requests)
    }

    /// A stale write is ordered only for a client that waits here for its result. A leader could otherwise replay writes until
    /// they have pushed the blocks that a restarting validator needs out of the block stores.
    fn is_wanted(&self, block: &Block, stale: &[RequestId]) -> bool {
        (block.next.is_none() || block.next == self.approved_successor())
            && block.tick.is_none_or(|tick| self.validator.accepts_tick(tick))
            && stale.iter().all(|id| self.validator.mempool.lock().checked(id, self.epoch.number()).is_some())
    }

    /// The operator tells each validator directly, so a leader cannot change the membership.
    fn approved_successor(&self) -> Option<Membership> {
        self.validator.declared().filter(|next| next.epoch == self.epoch.number() + 1)
    }

    async fn obtain(&self, digest: Hash) -> Result<Arc<Block>> {
        loop {
            if let Some(block) = self.network.proposal(&digest) {
                return Ok(block);
            }
            if let Some(block) = self.validator.stored_block(digest).await? {
                return Ok(block);
            }
            if let Some(block) = self.peers.block(digest).await {
                return Ok(block);
            }
            self.pause().await;
        }
    }

    async fn store(&self, block: Arc<Block>) -> Result<()> {
        if !block.writes.is_empty() {
            self.wait_for_execution(block.height).await;
        }
        self.validator.blocking(move |validator| validator.blocks.put(&block, Fsync::Yes)).await
    }

    async fn wait_for_execution(&self, height: u64) {
        // The validator owns the sender, so the channel stays open.
        let _ = self.validator.state.chain.subscribe().wait_for(|chain| height <= chain.height() + APPLY_WINDOW).await;
    }

    async fn pause(&self) {
        sleep(self.validator.options.heartbeat / 10).await;
    }
}

/// Returns the writes that need a caller here: the pages of a restore, and shipments that can never apply. The witness finds none of
/// the latter, but every quorum has an honest data validator.
fn check(validator: &Validator, epoch: &Epoch, block: &Block, place: (u64, Hash)) -> Result<Vec<RequestId>, Invalid> {
    require((block.height, block.parent) == place, "it does not extend its parent")?;
    let (head, mut stale) = (validator.state.head(), Vec::new());
    for (write, id) in block.writes.iter().zip(&block.requests) {
        let checked = validator.mempool.lock().checked(id, epoch.number());
        if block::is_unsigned(write) {
            stale.push(*id);
        } else if checked.as_ref() != Some(write) {
            block::check_grants(write, &epoch.membership)?;
            let shipment = block::check_body(write, &epoch.membership)?;
            if head.as_ref().is_some_and(|head| head.data.positions.have_passed(&shipment)) {
                stale.push(*id);
            }
        }
    }
    Ok(stale)
}
