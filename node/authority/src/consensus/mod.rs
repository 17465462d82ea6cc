//! Runs commonware simplex for one epoch. No other module names commonware.
//!
//! Simplex orders digests. [`application`] builds and checks the blocks behind them, and [`network`] carries its messages over gRPC.

mod application;
mod channels;
mod engine;
pub(crate) mod network;
mod voting;

use std::sync::Arc;

use bytes::Bytes;
use commonware_codec::{Decode, DecodeExt, Encode};
use commonware_consensus::simplex::scheme::ed25519::Scheme;
use commonware_consensus::simplex::types::Finalization;
use commonware_consensus::{Epochable, Viewable};
use commonware_cryptography::ed25519::{PrivateKey, PublicKey};
use commonware_cryptography::sha256::Digest;
use commonware_parallel::Sequential;
use commonware_utils::ordered::Set;
use thermocline_authority_client::VALIDATORS;
use thermocline_authority_client::signing::Hash;
use thermocline_authority_client::validation::Invalid;
use thermocline_proto::authority::v1::{Member, Membership};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::application::Application;
use self::network::Network;
use self::voting::Voter;
use crate::Validator;
use crate::error::{Error, Result};
use crate::peers::Peers;
use crate::state::Epoch;

/// A block that simplex finalized. Ordered by view.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finalized {
    view: u64,
    pub(crate) digest: Hash,
    pub(crate) certificate: Bytes,
}

impl Finalized {
    fn new(finalization: &Finalization<Scheme, Digest>) -> Self {
        Self {
            view: finalization.view().get(),
            digest: finalization.proposal.payload.0,
            certificate: finalization.encode(),
        }
    }
}

/// An epoch's consensus. A validator that may not vote in it can only verify its certificates.
pub(crate) struct Consensus {
    epoch: u64,
    verifier: Scheme,
    finalized: watch::Receiver<Finalized>,
    engine: JoinSet<()>,
    stop: CancellationToken,
}

impl Consensus {
    pub(crate) async fn start(validator: &Arc<Validator>, peers: &Arc<Peers>, epoch: &Arc<Epoch>) -> Result<Self> {
        let (number, keys) = (epoch.number(), public_keys(&epoch.membership)?);
        let namespace = [b"thermocline.authority.v1.simplex", &epoch.base_block[..]].concat();
        let participants = Set::from_iter_dedup(keys.clone());
        let verifier = Scheme::verifier(&namespace, participants.clone());
        let ((reports, finalized), stop) = (watch::channel(Finalized::default()), validator.stopped.child_token());
        let mut consensus = Self { epoch: number, verifier, finalized, engine: JoinSet::new(), stop: stop.clone() };

        let key = PrivateKey::decode(validator.identity.seed.clone()).map_err(|error| Invalid(error.to_string()))?;
        let Some(scheme) = Scheme::signer(&namespace, participants, key) else { return Ok(consensus) };
        // The end of the previous epoch must be durable before its journal is deleted.
        let enter = move |validator: &Validator| validator.state.sync().and_then(|()| validator.identity.enter(number));
        let Some(journal) = validator.blocking(enter).await? else { return Ok(consensus) };

        tracing::info!(epoch = number, height = validator.state.height(), "joining consensus");
        let (network, inboxes) = Network::start(validator, peers, epoch, keys, stop);
        *validator.network.lock() = Arc::downgrade(&network);
        let voter =
            Voter { validator: Arc::clone(validator), peers: Arc::clone(peers), epoch: Arc::clone(epoch), network };
        let (application, tracked) = (Application::new(voter, reports), validator.tasks.token());
        consensus.engine.spawn_blocking(move || {
            engine::run(&application, scheme, journal, inboxes);
            drop((application, tracked));
        });
        Ok(consensus)
    }

    /// Waits for a later finalization. Cancel safe.
    pub(crate) async fn finalized(&mut self) -> Result<Finalized> {
        tokio::select! {
            Ok(()) = self.finalized.changed() => Ok(self.finalized.borrow_and_update().clone()),
            Some(ended) = self.engine.join_next() => Err(ended.map_or_else(Error::Task, |()| Error::Consensus)),
            else => std::future::pending().await,
        }
    }

    /// `None` unless the certificate is a valid finalization of this epoch.
    pub(crate) fn verify(&self, certificate: &Bytes) -> Option<Finalized> {
        let finalization = Finalization::<Scheme, Digest>::decode_cfg(certificate.clone(), &VALIDATORS).ok()?;
        let is_valid = finalization.epoch().get() == self.epoch
            && finalization.verify(&mut commonware_utils::sys_rng(), &self.verifier, &Sequential);
        is_valid.then(|| Finalized::new(&finalization))
    }

    /// Returns when the journal is closed.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.stop.cancel();
        Ok(self.engine.join_next().await.unwrap_or(Ok(()))?)
    }
}

/// The members' keys, by seat.
pub(crate) fn public_keys(membership: &Membership) -> Result<Vec<PublicKey>, Invalid> {
    let decode = |member: &Member| {
        PublicKey::decode(member.public_key.clone())
            .map_err(|error| Invalid(format!("the key of {:?} is invalid: {error}", member.name)))
    };
    membership.members.iter().map(decode).collect()
}
