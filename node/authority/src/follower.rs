//! The only writer of the state. It applies finalized blocks, runs consensus for each epoch, and rebuilds a diverged state.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use thermocline_authority_client::signing::Hash;
use tokio::time::Instant;

use crate::attestation::Evidence;
use crate::block::Block;
use crate::consensus::{Consensus, Finalized};
use crate::error::{Error, Result};
use crate::files::Fsync;
use crate::mempool::Outcome;
use crate::peers::Peers;
use crate::state::{Epoch, Head};
use crate::{Validator, decoding, transfer};

pub(crate) struct Follower<'a> {
    pub(crate) validator: &'a Arc<Validator>,
    pub(crate) peers: &'a Arc<Peers>,
}

impl Follower<'_> {
    pub(crate) async fn run(self) -> Result<Infallible> {
        let Self { validator, peers } = self;
        loop {
            let membership = validator.joined().await;
            match validator.state.head() {
                Some(head) => self.follow(&head.epoch).await?,
                None if membership.epoch == 1 && validator.state.epoch().is_none() => {
                    validator.blocking(|validator| validator.state.install(Head::genesis(membership))).await?;
                }
                None => transfer::attempt(validator, peers).await?,
            }
        }
    }

    /// Returns when the epoch has ended or the state is quarantined.
    async fn follow(&self, epoch: &Arc<Epoch>) -> Result<()> {
        let mut consensus = Consensus::start(self.validator, self.peers, epoch).await?;
        let mut evidence = self.validator.evidence.subscribe();
        while self.validator.state.head().is_some_and(|head| head.epoch.number() == epoch.number()) {
            tokio::select! {
                finalized = consensus.finalized() => self.on_finalized(finalized?).await?,
                _ = evidence.changed() => {
                    let evidence = evidence.borrow_and_update().clone();
                    self.on_evidence(evidence, &consensus).await?;
                }
            }
        }
        self.validator.mempool.lock().abort();
        consensus.stop().await
    }

    /// Missing blocks are left to the next finalization or attestation.
    async fn on_finalized(&self, Finalized { digest, certificate, .. }: Finalized) -> Result<()> {
        if self.obtain(digest).await?.is_some_and(|block| block.next.is_some()) {
            // This validator is about to leave the epoch, and may be the only honest one with proof of its end.
            self.validator.blocking(|validator| validator.keep_closing_certificate(certificate)).await?;
        }
        self.catch_up(digest).await.map(drop)
    }

    async fn on_evidence(&self, evidence: Evidence, consensus: &Consensus) -> Result<()> {
        let state = &self.validator.state;
        // The evidence may be older than the last rebuild.
        if let Some(attested) = &evidence.contradicted[self.peers.own_seat]
            && state.head_at(attested.height).is_some_and(|head| head.checkpoint() != *attested)
        {
            tracing::error!(height = attested.height, "the state diverged from the attested one; rebuilding it");
            self.validator.counters.rebuilds.fetch_add(1, Ordering::Relaxed);
            return self.validator.blocking(|validator| validator.state.quarantine()).await;
        }
        if let Some(closing) = evidence.closing_certificates.iter().filter_map(|one| consensus.verify(one)).max() {
            self.on_finalized(closing).await?;
        }
        if let Some((height, digest)) = evidence.finalized
            && height > state.height()
            && !self.catch_up(decoding::hash(&digest)?).await?
        {
            transfer::attempt(self.validator, self.peers).await?;
            self.validator.blocking(prune).await?;
        }
        Ok(())
    }

    /// Applies a finalized block and its ancestors. Returns false if no peer has one of them.
    async fn catch_up(&self, mut digest: Hash) -> Result<bool> {
        let (applied, mut newest_first) = (self.validator.state.height(), Vec::new());
        loop {
            let Some(block) = self.obtain(digest).await? else { return Ok(false) };
            if block.height > applied {
                newest_first.push(digest);
            }
            if block.height <= applied + 1 {
                break;
            }
            digest = block.parent;
        }
        for digest in newest_first.into_iter().rev() {
            let Some(block) = self.obtain(digest).await? else { return Ok(false) };
            self.validator.blocking(move |validator| apply(validator, &block)).await?;
        }
        Ok(true)
    }

    /// A finalized block is durable on the validators that voted for it, so this copy needs no fsync.
    async fn obtain(&self, digest: Hash) -> Result<Option<Arc<Block>>> {
        if let Some(block) = self.validator.stored_block(digest).await? {
            return Ok(Some(block));
        }
        let Some(block) = self.peers.block(digest).await else { return Ok(None) };
        self.validator.blocking(|validator| validator.blocks.put(&block, Fsync::No).map(|()| Some(block))).await
    }
}

fn apply(validator: &Validator, block: &Block) -> Result<()> {
    let parent = validator.state.head().filter(|head| head.block == block.parent);
    let parent = parent.ok_or_else(|| Error::Fork(validator.state.height()))?;
    let effects = validator.state.apply(&parent, block)?;
    validator.counters.changes.fetch_add(effects.changes, Ordering::Relaxed);
    *validator.last_applied.lock() = Some(Instant::now());
    let applied = effects.applied.into_iter().chain(std::iter::repeat(false));
    let outcomes = applied.map(|applied| Outcome { height: block.height, applied });
    validator.mempool.lock().complete(block.requests.iter().copied().zip(outcomes));
    prune(validator)
}

/// It frees some more than it must, because each time costs a sync of the engine.
fn prune(validator: &Validator) -> Result<()> {
    let (options, applied) = (&validator.options, validator.state.height());
    let applied_by_all = validator.evidence.borrow().heights.into_iter().fold(applied, u64::min);
    for (height, limit) in [(applied_by_all, options.block_store_bytes), (applied, options.max_block_store_bytes)] {
        if validator.blocks.next_to_prune(height, limit).is_some() {
            validator.state.sync()?;
            validator.blocks.prune(height, limit - limit / 32)?;
        }
    }
    Ok(())
}
