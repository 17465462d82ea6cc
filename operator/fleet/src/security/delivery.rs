//! Sends the bundle to the nodes. Their mounted copy can be minutes behind, which is too late for a revocation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use thermocline_proto::v1::SetBundleRequest;
use thermocline_proto::v1::security_client::SecurityClient;
use thermocline_security::{Bundle, Dialer};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::watch::{self, CALL};

/// The minimum time between two attempts to send one node the same bundle.
const RETRY: Duration = Duration::from_millis(500);

/// A node that should have the bundle.
pub(crate) struct Target {
    /// Its admin port, or `None` if it is not running.
    pub(crate) uri: Option<String>,
    /// When its process started, or `None` if it is unreachable.
    pub(crate) started: Option<Instant>,
}

/// The latest attempt for one node.
struct Attempt {
    generation: u64,
    at: Instant,
    call: Option<AbortOnDropHandle<Option<()>>>,
    is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct Delivery {
    /// Always uses TLS, whatever the stage.
    pub(super) dialer: Dialer,
    targets: BTreeMap<String, Target>,
    attempts: BTreeMap<String, Attempt>,
}

impl Delivery {
    pub(super) fn send(&mut self, bundle: &Bundle, targets: BTreeMap<String, Target>) {
        let generation = bundle.policy.generation;
        self.attempts.retain(|node, attempt| {
            if let Some(finished) = attempt.call.take_if(|call| call.is_finished()) {
                attempt.is_confirmed = matches!(finished.now_or_never(), Some(Ok(Some(()))));
            }
            // A node that has restarted has only its mounted copy.
            let is_same_process =
                targets.get(node).and_then(|target| target.started).is_some_and(|at| at <= attempt.at);
            let is_over = attempt.call.is_none() && attempt.at.elapsed() >= RETRY;
            attempt.generation == generation && (!is_over || (attempt.is_confirmed && is_same_process))
        });
        for (node, uri) in targets.iter().filter_map(|(node, target)| Some((node, target.uri.as_ref()?))) {
            self.attempts.entry(node.clone()).or_insert_with(|| {
                let call = tokio::spawn(set_bundle(self.dialer.clone(), uri.clone(), bundle.clone()));
                Attempt {
                    generation,
                    at: Instant::now(),
                    call: Some(AbortOnDropHandle::new(call)),
                    is_confirmed: false,
                }
            });
        }
        self.targets = targets;
    }

    pub(super) fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// The nodes that have not confirmed a generation.
    pub(super) fn pending(&self, generation: u64) -> Vec<&str> {
        let has =
            |node: &str| self.attempts.get(node).is_some_and(|one| one.is_confirmed && one.generation == generation);
        self.targets.keys().map(String::as_str).filter(|node| !has(node)).collect()
    }

    /// Whether some node has confirmed a generation, and only unreachable ones have not.
    pub(super) fn has_reached_all_reachable(&self, generation: u64) -> bool {
        let pending = self.pending(generation);
        let is_unreachable = |node: &&str| self.targets.get(*node).is_none_or(|target| target.started.is_none());
        pending.len() < self.targets.len() && pending.iter().all(is_unreachable)
    }
}

async fn set_bundle(dialer: Dialer, uri: String, bundle: Bundle) -> Option<()> {
    // The bundle has the private key.
    dialer.uses_tls().then_some(())?;
    let files = bundle.to_files().ok()?.into_iter().map(|(name, content)| (name, content.into())).collect();
    let mut client = SecurityClient::new(watch::channel(&dialer, &uri).ok()?);
    let response = tokio::time::timeout(CALL, client.set_bundle(SetBundleRequest { files })).await.ok()?;
    let response =
        response.inspect_err(|status| tracing::debug!(uri, %status, "cannot send the security bundle")).ok()?;
    (response.get_ref().generation == bundle.policy.generation).then_some(())
}
