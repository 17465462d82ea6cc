//! Configures the simplex engine, and runs it on a runtime of its own.

use std::path::PathBuf;
use std::sync::Arc;

use commonware_consensus::simplex::Engine;
use commonware_consensus::simplex::config::{Config, Floor, ForwardPolicy, SkipBudget, SkipPolicy};
use commonware_consensus::simplex::elector::RoundRobin;
use commonware_consensus::simplex::scheme::ed25519::Scheme;
use commonware_consensus::types::{Epoch, ViewDelta};
use commonware_cryptography::sha256::{Digest, Sha256};
use commonware_parallel::Sequential;
use commonware_runtime::buffer::paged::{CacheRef, page_size};
use commonware_runtime::{Runner as _, Supervisor as _, tokio as runtime};
use commonware_utils::{NZUsize, NonZeroDuration};

use super::application::Application;
use super::channels::{Inbox, Outbox};
use super::voting::Voter;
use crate::identity::PARTITION;

/// The views below the last finalized one that the journal keeps.
const RETAINED_VIEWS: u64 = 8;

/// Blocks until the epoch is stopped or the engine fails.
pub(super) fn run(application: &Application, scheme: Scheme, journal: PathBuf, inboxes: [Inbox; 3]) {
    let Voter { validator, epoch, network, .. } = &*application.voter;
    let heartbeat = validator.options.heartbeat;
    let config = Config {
        scheme,
        // A new leader in each view, so that a faulty one cannot censor a request for longer.
        elector: RoundRobin::<Sha256>::default(),
        blocker: application.clone(),
        automaton: application.clone(),
        relay: application.clone(),
        reporter: application.clone(),
        track_historical_votes: true,
        strategy: Sequential,
        partition: PARTITION.to_owned(),
        mailbox_size: NZUsize!(256),
        epoch: Epoch::new(epoch.number()),
        floor: Floor::Genesis(Digest(epoch.base_block)),
        replay_buffer: NZUsize!(64 << 10),
        write_buffer: NZUsize!(16 << 10),
        page_cache: CacheRef::new(page_size(4096), NZUsize!(64)),
        // An idle leader proposes after one heartbeat.
        leader_timeout: heartbeat * 2,
        certification_timeout: heartbeat * 4,
        timeout_retry: heartbeat,
        view_retention: ViewDelta::new(RETAINED_VIEWS),
        skip: SkipPolicy::Enabled { timeout: heartbeat * 9 / 2, budget: SkipBudget::Participants },
        // `Validator::open` refuses a heartbeat of zero.
        fetch_timeout: NonZeroDuration::new_panic(heartbeat),
        fetch_retry_delay: heartbeat / 10,
        forward: ForwardPolicy::Disabled,
    };
    let [votes, certificates, resolver] =
        inboxes.map(|inbox| (Outbox { network: Arc::clone(network), lane: inbox.lane }, inbox));
    let runtime = runtime::Config::new().with_worker_threads(1).with_storage_directory(journal);
    runtime::Runner::new(runtime).start(|context| async move {
        let engine = Engine::new(context.child("simplex"), config).start(votes, certificates, resolver);
        if let Some(Err(error)) = network.stop.run_until_cancelled(engine).await {
            tracing::error!(%error, "simplex failed");
        }
    });
}
