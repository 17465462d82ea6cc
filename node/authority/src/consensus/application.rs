//! Presents the [`Voter`] as the traits that simplex calls.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use commonware_actor::Feedback;
use commonware_consensus::simplex::Plan;
use commonware_consensus::simplex::scheme::ed25519::Scheme;
use commonware_consensus::simplex::types::{Activity, Context};
use commonware_consensus::types::Round;
use commonware_consensus::{Automaton, CertifiableAutomaton, Relay, Reporter};
use commonware_cryptography::ed25519::PublicKey;
use commonware_cryptography::sha256::Digest;
use commonware_p2p::{BlockedSubscription, Blocker};
use commonware_utils::channel::ring;
use thermocline_engine::chain;
use thermocline_proto::authority::v1::Lane;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::Finalized;
use super::voting::Voter;
use crate::error::Result;

/// A peer is ignored for so many heartbeats after an invalid or conflicting message.
const MUTED_HEARTBEATS: u32 = 10;

#[derive(Clone)]
pub(super) struct Application {
    pub(super) voter: Arc<Voter>,
    finalized: watch::Sender<Finalized>,
    /// The node's runtime, which owns the connections.
    runtime: Handle,
}

impl Application {
    pub(super) fn new(voter: Voter, finalized: watch::Sender<Finalized>) -> Self {
        Self { voter: Arc::new(voter), finalized, runtime: Handle::current() }
    }

    /// Works on a request until simplex abandons it. A local failure stops consensus, and so the validator.
    fn respond<T, F>(&self, work: impl FnOnce(Arc<Voter>) -> F) -> oneshot::Receiver<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (mut response, receiver) = oneshot::channel();
        let (work, stop) = (work(Arc::clone(&self.voter)), self.voter.network.stop.clone());
        let task = async move {
            let result = tokio::select! {
                result = work => result,
                () = response.closed() => return,
            };
            match result {
                Ok(value) => _ = response.send(value),
                Err(error) => {
                    tracing::error!(error = chain(&error), "cannot take part in consensus");
                    stop.cancel();
                    // Simplex would take a dropped channel for a verdict.
                    response.closed().await;
                }
            }
        };
        self.voter.validator.tasks.spawn_on(task, &self.runtime);
        receiver
    }
}

impl Automaton for Application {
    type Context = Context<Digest, PublicKey>;
    type Digest = Digest;

    async fn propose(&mut self, context: Self::Context) -> oneshot::Receiver<Digest> {
        let (_, Digest(parent)) = context.parent;
        self.respond(|voter| async move { voter.propose(parent).await.map(Digest) })
    }

    async fn verify(&mut self, context: Self::Context, Digest(digest): Digest) -> oneshot::Receiver<bool> {
        let (_, Digest(parent)) = context.parent;
        self.respond(|voter| async move { voter.verify(parent, digest).await })
    }
}

impl CertifiableAutomaton for Application {
    async fn certify(&mut self, _: Round, Digest(digest): Digest) -> oneshot::Receiver<bool> {
        self.respond(|voter| async move { voter.certify(digest).await.map(|()| true) })
    }
}

impl Relay for Application {
    type Digest = Digest;
    type PublicKey = PublicKey;
    type Plan = Plan<PublicKey>;

    /// Peers fetch a block that is not sent.
    fn broadcast(&mut self, Digest(digest): Digest, _: Self::Plan) -> Feedback {
        let Voter { validator, network, .. } = &*self.voter;
        if let Some(block) = validator.blocks.cached(&digest) {
            network.send(&network.peer_keys(), Lane::Blocks, &block.encoded);
        }
        Feedback::Ok
    }
}

impl Reporter for Application {
    type Activity = Activity<Scheme, Digest>;

    fn report(&mut self, activity: Self::Activity) -> Feedback {
        if let Activity::Finalization(finalization) = activity {
            self.finalized.send_modify(|latest| *latest = Finalized::new(&finalization).max(std::mem::take(latest)));
        } else if let Activity::Nullification(_) = activity {
            self.voter.validator.counters.nullified_views.fetch_add(1, Ordering::Relaxed);
        }
        Feedback::Ok
    }
}

impl Blocker for Application {
    type PublicKey = PublicKey;

    fn block(&mut self, peer: PublicKey) -> Feedback {
        let Voter { validator, network, .. } = &*self.voter;
        validator.counters.faults.fetch_add(1, Ordering::Relaxed);
        network.mute(&peer, validator.options.heartbeat * MUTED_HEARTBEATS);
        Feedback::Ok
    }

    /// A closed subscription: the resolver's timeout covers a muted peer.
    fn blocked(&mut self) -> BlockedSubscription<PublicKey> {
        ring::channel(std::num::NonZeroUsize::MIN).1
    }
}
