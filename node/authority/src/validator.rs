//! The parts that a validator's tasks and services share, and its lifecycle.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_authority_client::signing::Hash;
use thermocline_authority_client::validation::{Invalid, require};
use thermocline_engine::Engine;
use thermocline_proto::authority::v1::Membership;
use thermocline_security::Dialer;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::Options;
use crate::attestation::{self, Evidence};
use crate::block::Block;
use crate::block_store::BlockStore;
use crate::consensus::network::Network;
use crate::error::Result;
use crate::files::{self, Fsync};
use crate::follower::Follower;
use crate::identity::Identity;
use crate::membership::{check_successor, configured_seat, seat_of};
use crate::mempool::Mempool;
use crate::peers::Peers;
use crate::state::State;
use crate::status::Counters;

/// A declaration that reached too few validators expires, because each proposal of it wastes a view.
const DECLARATION_LIFETIME: Duration = Duration::from_secs(30);
const CLOSING_CERTIFICATE: &str = "closing-certificate";

/// One of the four validators of a cell.
pub struct Validator {
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    pub(crate) state: State,
    pub(crate) blocks: BlockStore,
    pub(crate) mempool: Mutex<Mempool>,
    /// Notified when a request or a declaration arrives.
    pub(crate) proposable: Notify,
    /// The operator's last declaration of a future membership.
    declaration: Mutex<Option<(Membership, Instant)>>,
    /// The network of the running epoch.
    pub(crate) network: Mutex<Weak<Network>>,
    pub(crate) closing_certificate: Mutex<Bytes>,
    pub(crate) evidence: watch::Sender<Evidence>,
    pub(crate) counters: Counters,
    pub(crate) started: Instant,
    pub(crate) last_applied: Mutex<Option<Instant>>,
    pub(crate) last_exported: Mutex<Option<Instant>>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stopped: CancellationToken,
}

impl Validator {
    /// Opens the validator's files, and creates its key on the first start. It blocks.
    ///
    /// # Errors
    /// When the files cannot be read, or belong to another validator or cell.
    pub fn open(options: Options, engine: Engine) -> Result<Arc<Self>> {
        require(!options.heartbeat.is_zero(), "the heartbeat must not be zero")?;
        let state = State::open(engine, options.witness)?;
        if let Some(epoch) = state.epoch() {
            configured_seat(&epoch.membership, &options)?;
        }
        let closing_certificate = files::read(&options.directory.join(CLOSING_CERTIFICATE))?.unwrap_or_default();
        Ok(Arc::new(Self {
            identity: Identity::open(&options.directory)?,
            blocks: BlockStore::open(options.directory.join("blocks"))?,
            options,
            state,
            mempool: Mutex::default(),
            proposable: Notify::new(),
            declaration: Mutex::default(),
            network: Mutex::default(),
            closing_certificate: Mutex::new(closing_certificate.into()),
            evidence: watch::Sender::default(),
            counters: Counters::default(),
            started: Instant::now(),
            last_applied: Mutex::default(),
            last_exported: Mutex::default(),
            tasks: TaskTracker::new(),
            stopped: CancellationToken::new(),
        }))
    }

    /// Takes part in the cell until `stop`. Then it ends its streams and waiting requests, and syncs its state. Call it once.
    ///
    /// # Errors
    /// When its storage or the consensus engine fails.
    pub async fn run(self: &Arc<Self>, dialer: &Dialer, stop: &CancellationToken) -> Result<()> {
        let stopping = self.stopped.drop_guard_ref();
        let ended = stop.run_until_cancelled(Box::pin(self.participate(dialer))).await;
        drop(stopping);
        self.tasks.close();
        self.tasks.wait().await;
        ended.transpose()?;
        self.blocking(|validator| validator.state.sync()).await
    }

    async fn participate(self: &Arc<Self>, dialer: &Dialer) -> Result<Infallible> {
        let membership = self.joined().await;
        let peers = Arc::new(Peers::new(&membership, configured_seat(&membership, &self.options)?, dialer)?);
        tokio::select! {
            failed = Follower { validator: self, peers: &peers }.run() => failed,
            never = attestation::poll(self, &peers) => Ok(never),
        }
    }

    /// Takes a well-formed membership from the operator.
    pub(crate) fn declare(&self, membership: Membership) -> Result<(), Invalid> {
        let seat = configured_seat(&membership, &self.options)?;
        if let Some(current) = self.state.epoch() {
            if membership.epoch < current.number() {
                return Ok(());
            }
            check_successor(&current.membership, &membership)?;
        }
        let has_key = seat_of(&membership, &self.identity.signer.public_key()) == Some(seat);
        require(has_key, "the membership has another key for this validator; replace it in a new epoch")?;
        *self.declaration.lock() = Some((membership, Instant::now()));
        self.proposable.notify_waiters();
        Ok(())
    }

    pub(crate) fn declared(&self) -> Option<Membership> {
        let (membership, time) = self.declaration.lock().clone()?;
        (time.elapsed() < DECLARATION_LIFETIME).then_some(membership)
    }

    /// The newest membership from the state or the operator. Its keys verify attestations and state transfers.
    pub(crate) fn newest_membership(&self) -> Option<Membership> {
        let applied = self.state.epoch().map(|epoch| epoch.membership.clone());
        self.declared().into_iter().chain(applied).max_by_key(|membership| membership.epoch)
    }

    /// Waits for [`Self::newest_membership`].
    pub(crate) async fn joined(&self) -> Membership {
        let mut chain = self.state.chain.subscribe();
        loop {
            let declaration = self.proposable.notified();
            if let Some(membership) = self.newest_membership() {
                return membership;
            }
            tokio::select! {
                () = declaration => {}
                _ = chain.changed() => {}
            }
        }
    }

    pub(crate) fn keep_closing_certificate(&self, certificate: Bytes) -> Result<()> {
        files::write(&self.options.directory.join(CLOSING_CERTIFICATE), &certificate, Fsync::Yes)?;
        *self.closing_certificate.lock() = certificate;
        Ok(())
    }

    pub(crate) async fn stored_block(self: &Arc<Self>, digest: Hash) -> Result<Option<Arc<Block>>> {
        match self.blocks.cached(&digest) {
            Some(block) => Ok(Some(block)),
            None => self.blocking(move |validator| validator.blocks.get(&digest)).await,
        }
    }

    /// Runs blocking work. [`Self::run`] waits for it, even if the caller does not.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let validator = Arc::clone(self);
        self.tasks.spawn_blocking(move || work(&validator)).await?
    }
}
