//! Stands at a validator's address, and makes the validator [`FAULTY`] misbehave. It holds all keys, so its lies are signed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prost::Message;
use thermocline_authority_client::signing::Purpose;
use thermocline_proto::authority::v1::authority_server::Authority;
use thermocline_proto::authority::v1::validator_peer_client::ValidatorPeerClient;
use thermocline_proto::authority::v1::validator_peer_server::ValidatorPeer;
use thermocline_proto::authority::v1::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::fixtures::{CELL, WITNESS, block, put};
use crate::{Service, Validator};

pub(super) const FAULTY: usize = 0;

type Reply<T> = Result<Response<T>, Status>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Fault {
    #[default]
    None,
    /// Seat 1 hears only one of its twins, and the other seats only the other.
    SplitsTwins,
    /// It sends no blocks, and never answers a request for one.
    WithholdsBlocks,
    /// It sends its blocks only to the witness, and answers requests with another block.
    FavorsWitness,
    /// It signs wrong answers, receipts, state hashes and pages.
    Lies,
    /// It answers a read with seat 1's answer.
    Relays,
    /// Every seat answers a read with its previous answer, as after a replay on the network.
    Replays,
}

#[derive(Clone)]
pub(super) struct Backend {
    pub(super) validator: Arc<Validator>,
    pub(super) service: Service,
    pub(super) address: String,
}

#[derive(Default)]
pub(super) struct World {
    /// The running processes of each seat. Twins share a seat.
    pub(super) seats: [Mutex<Vec<Backend>>; 4],
    pub(super) fault: Mutex<Fault>,
    /// The number of messages that the fault has changed or dropped.
    pub(super) injected: AtomicUsize,
    pub(super) forged_pages: AtomicUsize,
    faulty_streams: [AtomicUsize; 4],
    last_answers: [Mutex<Signed>; 4],
}

impl World {
    pub(super) fn backend(&self, seat: usize) -> Result<Backend, Status> {
        self.seats[seat].lock().first().cloned().ok_or_else(|| Status::unavailable("down"))
    }

    fn injects(&self, fault: Fault) -> bool {
        let is_set = *self.fault.lock() == fault;
        self.injected.fetch_add(is_set.into(), Ordering::Relaxed);
        is_set
    }
}

#[derive(Clone)]
pub(super) struct Proxy {
    pub(super) world: Arc<World>,
    pub(super) seat: usize,
}

impl Proxy {
    fn service(&self) -> Result<Service, Status> {
        Ok(self.world.backend(self.seat)?.service)
    }

    fn injects(&self, fault: Fault) -> bool {
        self.seat == FAULTY && self.world.injects(fault)
    }

    fn sign(&self, purpose: Purpose, context: &[u8], lie: impl Message) -> Reply<Signed> {
        Ok(Response::new(self.world.backend(self.seat)?.validator.identity.signer.sign(
            purpose,
            context,
            lie.encode_to_vec(),
        )))
    }

    /// Passes a stream on to each process of the seat.
    async fn forward(
        self,
        mut frames: Streaming<Frame>,
        responses: mpsc::Sender<Result<Challenge, Status>>,
    ) -> Option<()> {
        responses.send(Ok(Challenge::default())).await.ok()?;
        let hello = frames.message().await.ok()??;
        let proof = Signed::decode(hello.payload.clone()).unwrap();
        let mut running = (0..4).filter_map(|seat| Some((seat, self.world.backend(seat).ok()?.validator)));
        let (from, sender) = running.find(|(_, one)| one.identity.signer.public_key() == proof.public_key)?;
        let (backends, mut streams) = (self.world.seats[self.seat].lock().clone(), Vec::new());
        for backend in backends {
            let (stream, receiver) = mpsc::channel(16);
            let mut stub = ValidatorPeerClient::connect(format!("http://{}", backend.address)).await.ok()?;
            let mut challenges = stub.deliver(ReceiverStream::new(receiver)).await.ok()?.into_inner();
            let nonce = challenges.message().await.ok()??.nonce;
            let proof = sender.identity.signer.sign(Purpose::Handshake, &nonce, proof.payload.clone());
            stream.send(Frame { payload: proof.encode_to_vec().into(), ..hello.clone() }).await.ok()?;
            challenges.message().await.ok()??;
            streams.push((stream, challenges));
        }
        drop(sender);
        streams.first()?;
        responses.send(Ok(Challenge::default())).await.ok()?;
        let twin = self.world.faulty_streams[self.seat].fetch_add((from == FAULTY).into(), Ordering::Relaxed) % 2;
        loop {
            let frame = tokio::select! {
                frame = frames.message() => frame.ok()??,
                _ = streams[0].1.message() => return None,
            };
            if from != FAULTY || !self.drops(&frame, twin) {
                for (stream, _) in &mut streams {
                    stream.send(frame.clone()).await.ok()?;
                }
            }
        }
    }

    fn drops(&self, frame: &Frame, twin: usize) -> bool {
        let (world, is_block) = (&self.world, frame.lane() == Lane::Blocks);
        (twin != usize::from(self.seat == 1) && world.injects(Fault::SplitsTwins))
            || (is_block && world.injects(Fault::WithholdsBlocks))
            || (is_block && self.seat != WITNESS && world.injects(Fault::FavorsWitness))
    }
}

#[tonic::async_trait]
impl ValidatorPeer for Proxy {
    type DeliverStream = ReceiverStream<Result<Challenge, Status>>;

    async fn deliver(&self, request: Request<Streaming<Frame>>) -> Reply<Self::DeliverStream> {
        let (responses, stream) = mpsc::channel(2);
        tokio::spawn(self.clone().forward(request.into_inner(), responses));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn get_block(&self, request: Request<BlockRequest>) -> Reply<EncodedBlock> {
        if self.injects(Fault::WithholdsBlocks) {
            return std::future::pending().await;
        }
        if self.injects(Fault::FavorsWitness) {
            return Ok(Response::new(EncodedBlock { block: block(1, [0; 32], Vec::new()).encoded }));
        }
        self.service()?.get_block(request).await
    }

    async fn attest(&self, request: Request<HeightRequest>) -> Reply<Signed> {
        let mut attestation = Attestation::decode(self.service()?.attest(request).await?.into_inner().payload).unwrap();
        if self.injects(Fault::Lies) {
            attestation.checkpoints.push(Checkpoint { height: u64::MAX, ..Checkpoint::default() });
            attestation.checkpoints.iter_mut().for_each(|checkpoint| checkpoint.state_hash = "lie".into());
            attestation.closing_certificate = "lie".into();
        }
        self.sign(Purpose::Attestation, CELL.as_bytes(), attestation)
    }

    async fn get_head(&self, request: Request<HeightRequest>) -> Reply<Signed> {
        self.service()?.get_head(request).await
    }

    async fn get_page(&self, request: Request<PageRequest>) -> Reply<Signed> {
        if self.injects(Fault::Lies) {
            self.world.forged_pages.fetch_add(1, Ordering::Relaxed);
            return self.sign(Purpose::Page, &request.get_ref().encode_to_vec(), Page::default());
        }
        self.service()?.get_page(request).await
    }
}

#[tonic::async_trait]
impl Authority for Proxy {
    async fn describe(&self, request: Request<GetStatusRequest>) -> Reply<ValidatorStatus> {
        self.service()?.describe(request).await
    }

    async fn enroll(&self, request: Request<EnrollRequest>) -> Reply<Signed> {
        self.service()?.enroll(request).await
    }

    async fn submit(&self, request: Request<Write>) -> Reply<Signed> {
        if self.injects(Fault::Lies) {
            return self.sign(Purpose::Receipt, &crate::block::write_id(request.get_ref())?, Answer::default());
        }
        self.service()?.submit(request).await
    }

    async fn read(&self, request: Request<ReadRequest>) -> Reply<Signed> {
        if self.injects(Fault::Lies) {
            let (values, history) = (vec![Fetched { value: Some("lie".into()) }], vec![put("k", 1, "lie")]);
            return self.sign(
                Purpose::Answer,
                &request.get_ref().query,
                Answer { values, history, scan: Some(ScanPage::default()), ..Answer::default() },
            );
        }
        if self.injects(Fault::Relays) {
            return self.world.backend(1)?.service.read(request).await;
        }
        if self.world.injects(Fault::Replays) {
            return Ok(Response::new(self.world.last_answers[self.seat].lock().clone()));
        }
        let answer = self.service()?.read(request).await?;
        self.world.last_answers[self.seat].lock().clone_from(answer.get_ref());
        Ok(answer)
    }
}
