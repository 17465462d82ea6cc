//! Requests to the other validators. Nothing that they return is used unverified.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use prost::Message;
use thermocline_authority_client::signing::{Hash, Purpose};
use thermocline_authority_client::validation::Invalid;
use thermocline_authority_client::{Link, MAX_MESSAGE_BYTES};
use thermocline_proto::authority::v1::validator_peer_client::ValidatorPeerClient;
use thermocline_proto::authority::v1::{Attestation, BlockRequest, HeightRequest, Membership, PageRequest, Signed};
use thermocline_security::{Authenticated, Dialer};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use crate::block::Block;

const ATTEST_TIMEOUT: Duration = Duration::from_secs(2);
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// The wait for one peer's block before the next peer is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(50);
const MAX_ATTESTATION_BYTES: usize = 16 << 10;

pub(crate) struct Peers {
    /// This validator's index in every membership.
    pub(crate) own_seat: usize,
    pub(crate) others: Vec<Arc<Peer>>,
    /// The index in `others` of the last peer that supplied a block.
    preferred: AtomicUsize,
}

pub(crate) struct Peer {
    pub(crate) seat: usize,
    link: Link,
}

impl Peers {
    pub(crate) fn new(membership: &Membership, own_seat: usize, dialer: &Dialer) -> Result<Self, Invalid> {
        let others = membership.members.iter().enumerate().filter(|(seat, _)| *seat != own_seat);
        let others =
            others.map(|(seat, member)| Ok(Arc::new(Peer { seat, link: Link::new(&member.address, dialer)? })));
        Ok(Self { own_seat, others: others.collect::<Result<_, Invalid>>()?, preferred: AtomicUsize::new(0) })
    }

    /// `None` if no peer supplies the block.
    pub(crate) async fn block(&self, digest: Hash) -> Option<Arc<Block>> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.others.len());
        let request = |rank: usize| async move {
            if rank > 0 {
                sleep(HEDGE_DELAY * rank as u32).await;
            }
            let index = (first + rank) % count;
            Some((index, self.others[index].block(digest).await?))
        };
        let mut requests: FuturesUnordered<_> = (0..count).map(request).collect();
        loop {
            if let Some((index, block)) = requests.next().await? {
                self.preferred.store(index, Ordering::Relaxed);
                return Some(Arc::new(block));
            }
        }
    }
}

impl Peer {
    pub(crate) fn stub(&self) -> ValidatorPeerClient<Authenticated> {
        ValidatorPeerClient::new(self.link.channel()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(crate) async fn attestation(&self, keys: &Membership, height: u64) -> Result<Attestation, Status> {
        let mut stub = self.stub().max_decoding_message_size(MAX_ATTESTATION_BYTES);
        let signed = within(ATTEST_TIMEOUT, stub.attest(HeightRequest { height })).await?;
        let payload = self.verify(keys, Purpose::Attestation, keys.cell.as_bytes(), signed)?;
        Attestation::decode(payload).map_err(|error| Status::data_loss(error.to_string()))
    }

    pub(crate) async fn head(&self, keys: &Membership, height: u64) -> Result<Bytes, Status> {
        let request = HeightRequest { height };
        let signed = within(TRANSFER_TIMEOUT, self.stub().get_head(request)).await?;
        self.verify(keys, Purpose::Head, &request.encode_to_vec(), signed)
    }

    pub(crate) async fn page(&self, keys: &Membership, request: PageRequest) -> Result<Bytes, Status> {
        let signed = within(TRANSFER_TIMEOUT, self.stub().get_page(request.clone())).await?;
        self.verify(keys, Purpose::Page, &request.encode_to_vec(), signed)
    }

    async fn block(&self, digest: Hash) -> Option<Block> {
        let response =
            within(BLOCK_TIMEOUT, self.stub().get_block(BlockRequest { digest: digest.to_vec().into() })).await.ok()?;
        let decoded = tokio::task::spawn_blocking(|| Block::decode(response.block)).await.ok()?;
        decoded.ok().filter(|block| block.digest == digest)
    }

    fn verify(&self, keys: &Membership, purpose: Purpose, context: &[u8], signed: Signed) -> Result<Bytes, Status> {
        let member = &keys.members[self.seat];
        if signed.public_key == member.public_key && purpose.verify(context, &signed) {
            return Ok(signed.payload);
        }
        Err(Status::data_loss(format!("the signature of {} is not valid", member.name)))
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    Ok(timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("a validator timed out"))??.into_inner())
}
