//! Carries an epoch's messages over one gRPC stream to each peer. Queues are bounded and lossy, which simplex tolerates.
//!
//! All validators share one TLS identity, so a sender also proves which validator it is: it signs the receiver's challenge and key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commonware_cryptography::ed25519::PublicKey;
use commonware_p2p::Message;
use parking_lot::Mutex;
use prost::Message as _;
use thermocline_authority_client::signing::{Hash, Purpose, random};
use thermocline_authority_client::validation::require;
use thermocline_proto::authority::v1::{Challenge, Frame, Lane, Signed};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::channels::Inbox;
use crate::Validator;
use crate::block::Block;
use crate::error::Error;
use crate::peers::{Peer, Peers};
use crate::state::Epoch;

const QUEUED_FRAMES: usize = 256;
const QUEUED_BLOCKS: usize = 2;
/// Of a vote, a certificate or a resolver message.
const MAX_MESSAGE_BYTES: usize = 16 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A block holds a permit while it is queued.
type Queued = (Frame, Option<OwnedSemaphorePermit>);
type Responses = mpsc::Sender<Result<Challenge, Status>>;

pub(crate) struct Network {
    epoch: u64,
    own_key: PublicKey,
    remotes: Vec<Remote>,
    /// By lane number.
    inboxes: Vec<mpsc::Sender<Message<PublicKey>>>,
    pub(super) stop: CancellationToken,
}

struct Remote {
    key: PublicKey,
    queue: mpsc::Sender<Queued>,
    block_permits: Arc<Semaphore>,
    /// The last block that it sent. It is not stored until it gets a vote.
    proposal: Mutex<Option<Arc<Block>>>,
    muted_until: Mutex<Instant>,
}

impl Network {
    pub(super) fn start(
        validator: &Arc<Validator>,
        peers: &Peers,
        epoch: &Epoch,
        keys: Vec<PublicKey>,
        stop: CancellationToken,
    ) -> (Arc<Self>, [Inbox; 3]) {
        let epoch = epoch.number();
        let connect = |peer: &Arc<Peer>| {
            let (key, (queue, queued)) = (keys[peer.seat].clone(), mpsc::channel(QUEUED_FRAMES));
            let sender =
                Sender { validator: Arc::clone(validator), peer: Arc::clone(peer), key: key.clone(), epoch, queued };
            validator.tasks.spawn(stop.clone().run_until_cancelled_owned(sender.run()));
            let block_permits = Arc::new(Semaphore::new(QUEUED_BLOCKS));
            Remote { key, queue, block_permits, proposal: Mutex::default(), muted_until: Mutex::new(Instant::now()) }
        };
        let (remotes, mut inboxes) = (peers.others.iter().map(connect).collect(), Vec::new());
        let receivers = [Lane::Votes, Lane::Certificates, Lane::Resolver].map(|lane| {
            let (inbox, messages) = mpsc::channel(QUEUED_FRAMES);
            inboxes.push(inbox);
            Inbox { lane, messages }
        });
        (Arc::new(Self { epoch, own_key: keys[peers.own_seat].clone(), remotes, inboxes, stop }), receivers)
    }

    pub(super) fn peer_keys(&self) -> Vec<PublicKey> {
        self.remotes.iter().map(|remote| remote.key.clone()).collect()
    }

    /// Drops the message for a peer whose queue is full.
    pub(super) fn send(&self, recipients: &[PublicKey], lane: Lane, payload: &Bytes) {
        for remote in self.remotes.iter().filter(|remote| recipients.contains(&remote.key)) {
            let permit = (lane == Lane::Blocks).then(|| Arc::clone(&remote.block_permits).try_acquire_owned());
            if let Ok(permit) = permit.transpose() {
                let frame = Frame { epoch: self.epoch, lane: lane.into(), payload: payload.clone() };
                let _ = remote.queue.try_send((frame, permit));
            }
        }
    }

    pub(super) fn proposal(&self, digest: &Hash) -> Option<Arc<Block>> {
        self.remotes.iter().find_map(|remote| remote.proposal.lock().clone().filter(|block| block.digest == *digest))
    }

    pub(super) fn mute(&self, key: &PublicKey, duration: Duration) {
        if let Some(remote) = self.remote(key) {
            *remote.muted_until.lock() = Instant::now() + duration;
        }
    }

    /// Receives a peer's stream until the epoch ends.
    pub(crate) fn accept(self: Arc<Self>, frames: Streaming<Frame>) -> ReceiverStream<Result<Challenge, Status>> {
        // Has room for the challenge, its acknowledgment and an error.
        let (responses, stream) = mpsc::channel(3);
        tokio::spawn(async move {
            if let Some(Err(status)) = self.stop.run_until_cancelled(self.receive(frames, &responses)).await {
                let _ = responses.try_send(Err(status));
            }
        });
        ReceiverStream::new(stream)
    }

    async fn receive(&self, mut frames: Streaming<Frame>, responses: &Responses) -> Result<(), Status> {
        let remote = timeout(HANDSHAKE_TIMEOUT, self.authenticate(&mut frames, responses)).await.map_err(closed)??;
        while let Some(frame) = frames.message().await? {
            if frame.epoch != self.epoch || Instant::now() < *remote.muted_until.lock() {
                continue;
            }
            if frame.lane() == Lane::Blocks {
                let block =
                    tokio::task::spawn_blocking(|| Block::decode(frame.payload)).await.map_err(Error::from)??;
                *remote.proposal.lock() = Some(Arc::new(block));
            } else if let Some(inbox) = self.inboxes.get(frame.lane as usize) {
                require(frame.payload.len() <= MAX_MESSAGE_BYTES, "the consensus message is too large")?;
                // A slice would keep the stream's buffer, which has the size of a block.
                inbox.send((remote.key.clone(), frame.payload.to_vec().into())).await.map_err(closed)?;
            }
        }
        Ok(())
    }

    async fn authenticate(&self, frames: &mut Streaming<Frame>, responses: &Responses) -> Result<&Remote, Status> {
        let nonce = random().map_err(closed)?;
        responses.try_send(Ok(Challenge { nonce: nonce.to_vec().into() })).map_err(closed)?;
        let frame = frames.message().await?.unwrap_or_default();
        let proof = Signed::decode(frame.payload).unwrap_or_default();
        let is_valid =
            frame.epoch == self.epoch && proof.payload == self.own_key[..] && Purpose::Handshake.verify(&nonce, &proof);
        let remote = self.remote(&proof.public_key).filter(|_| is_valid);
        let remote =
            remote.ok_or_else(|| Status::permission_denied(format!("not a validator of epoch {}", self.epoch)))?;
        responses.try_send(Ok(Challenge::default())).map_err(closed)?;
        Ok(remote)
    }

    fn remote(&self, key: &[u8]) -> Option<&Remote> {
        self.remotes.iter().find(|remote| remote.key[..] == *key)
    }
}

/// The stream to one peer.
struct Sender {
    validator: Arc<Validator>,
    peer: Arc<Peer>,
    key: PublicKey,
    epoch: u64,
    queued: mpsc::Receiver<Queued>,
}

impl Sender {
    async fn run(mut self) {
        loop {
            if let Err(status) = self.stream().await {
                tracing::debug!(seat = self.peer.seat, reason = ?status.message(), "the stream to a validator ended");
            }
            sleep(self.validator.options.heartbeat / 4).await;
        }
    }

    async fn stream(&mut self) -> Result<(), Status> {
        let (frames, mut responses) = timeout(HANDSHAKE_TIMEOUT, self.connect()).await.map_err(closed)??;
        let forward = async {
            while let Some((frame, _permit)) = self.queued.recv().await {
                frames.send(frame).await.map_err(closed)?;
            }
            Ok(())
        };
        tokio::select! {
            ended = forward => ended,
            ended = responses.message() => ended.map(drop),
        }
    }

    /// It waits for the acknowledgment, so that messages stay queued until the peer has started the epoch.
    async fn connect(&self) -> Result<(mpsc::Sender<Frame>, Streaming<Challenge>), Status> {
        let (frames, stream) = mpsc::channel(1);
        let mut responses = self.peer.stub().deliver(ReceiverStream::new(stream)).await?.into_inner();
        let challenge = responses.message().await?.ok_or_else(|| closed("no challenge"))?;
        let proof = self.validator.identity.signer.sign(Purpose::Handshake, &challenge.nonce, self.key.to_vec());
        let frame = Frame { epoch: self.epoch, payload: proof.encode_to_vec().into(), ..Frame::default() };
        frames.send(frame).await.map_err(closed)?;
        responses.message().await?.ok_or_else(|| closed("no acknowledgment"))?;
        Ok((frames, responses))
    }
}

fn closed(reason: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the stream failed: {reason}"))
}
