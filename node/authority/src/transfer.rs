//! Copies the state from two data validators. One sends each page, and the other confirms its digest.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::try_join;
use prost::Message;
use thermocline_authority_client::signing::sha256;
use thermocline_proto::authority::v1::{Attestation, Membership, Page, PageRequest};
use tonic::{Code, Status};

use crate::Validator;
use crate::error::{Error, Result};
use crate::peers::{Peer, Peers};
use crate::state::Head;

/// One per heartbeat. A transfer outlasts the restart of a source.
const PAGE_ATTEMPTS: u32 = 120;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Source(#[from] Status),
    #[error(transparent)]
    Local(#[from] Error),
}

struct Transfer<'a> {
    validator: &'a Arc<Validator>,
    keys: &'a Membership,
    sender: &'a Peer,
    confirmer: &'a Peer,
}

/// Tries once with each pair of sources to reach their height. It copies only the rows above the current head.
pub(crate) async fn attempt(validator: &Arc<Validator>, peers: &Peers) -> Result<()> {
    let keys = &validator.joined().await;
    let sources: Vec<_> = peers.others.iter().filter(|peer| !keys.members[peer.seat].witness).collect();
    for (index, sender) in sources.iter().enumerate() {
        for confirmer in &sources[index + 1..] {
            match Box::pin(Transfer { validator, keys, sender, confirmer }.run()).await {
                Ok(()) => return Ok(()),
                Err(Failure::Local(error)) => return Err(error),
                Err(Failure::Source(status)) => {
                    tracing::warn!(reason = ?status.message(), "state transfer failed; it needs two data validators that agree");
                }
            }
        }
    }
    tokio::time::sleep(validator.options.heartbeat).await;
    Ok(())
}

impl Transfer<'_> {
    async fn run(self) -> Result<(), Failure> {
        let head = Head::decode(&self.agreed_head().await?)?;
        let mut after = self.validator.state.head().map_or(0, |head| head.height);
        // Pages do not list the rows that retention has dropped.
        if head.data.pruning.dropped_at > after && !self.validator.options.witness {
            self.validator.blocking(|validator| validator.state.clear()).await?;
            after = 0;
        }
        tracing::info!(from = after, to = head.height, "state transfer started");
        let mut next = (!self.validator.options.witness).then(Bytes::new);
        while let Some(cursor) = next {
            let encoded = self.page(PageRequest { after, through: head.height, cursor, digest_only: false }).await?;
            self.validator.counters.transferred_bytes.fetch_add(encoded.len() as u64, Ordering::Relaxed);
            let page = Page::decode(encoded).map_err(Error::from)?;
            next = Some(page.next).filter(|cursor| !cursor.is_empty());
            self.validator.blocking(|validator| validator.state.load(page.rows)).await?;
        }
        self.validator.blocking(|validator| validator.state.install(head)).await?;
        // The skipped blocks may have had these requests.
        self.validator.mempool.lock().abort();
        tracing::info!("state transfer finished");
        Ok(())
    }

    async fn agreed_head(&self) -> Result<Bytes, Status> {
        let Self { validator, keys, sender, confirmer } = self;
        let latest = |attestation: Attestation| attestation.checkpoints.iter().map(|one| one.height).max();
        let (a, b) = try_join(sender.attestation(keys, 0), confirmer.attestation(keys, 0)).await?;
        let height = latest(a).min(latest(b)).filter(|height| *height >= validator.state.height());
        let height = height.ok_or_else(|| Status::unavailable("a source is behind this validator"))?;
        let (a, b) = try_join(sender.head(keys, height), confirmer.head(keys, height)).await?;
        if a == b { Ok(a) } else { Err(Status::data_loss(format!("the sources differ at height {height}"))) }
    }

    async fn page(&self, request: PageRequest) -> Result<Bytes, Status> {
        let mut attempts = 1;
        loop {
            let digest = self.confirmer.page(self.keys, PageRequest { digest_only: true, ..request.clone() });
            match try_join(self.sender.page(self.keys, request.clone()), digest).await {
                Ok((page, digest)) if digest == sha256(&page)[..] => return Ok(page),
                Ok(_) => return Err(Status::data_loss("the sources have different rows")),
                Err(status) if attempts == PAGE_ATTEMPTS || status.code() == Code::Aborted => return Err(status),
                Err(_) => attempts += 1,
            }
            tokio::time::sleep(self.validator.options.heartbeat).await;
        }
    }
}
