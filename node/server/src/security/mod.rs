//! TLS, authentication and authorization of a node.
//!
//! [`Security`] holds the current bundle. [`handshake`] identifies a connection. For each request, [`Guarded`] finds the [`Caller`],
//! checks that it may use the method, and ends its streams once it loses access. Handlers check the keys through [`keys`].
//! A node forwards a request with its own certificate, after it has checked the client's permissions.

mod caller;
mod failure_log;
mod grants;
mod guard;
pub(crate) mod handshake;
pub(crate) mod keys;
mod logins;
mod methods;
mod redis;
mod service;
mod throttle;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use thermocline_security::{Bundle, BundleError, Dialer, Stage, TlsError};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_util::sync::CancellationToken;

pub(crate) use self::caller::Caller;
use self::failure_log::FailureLog;
use self::grants::Grants;
pub(crate) use self::guard::Guarded;
use self::logins::Logins;
pub(crate) use self::redis::RedisGate;
pub(crate) use self::service::SecurityService;
use crate::metrics::SecurityMetrics;
use crate::telemetry::chain;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Whom a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// Anyone whom the policy allows.
    Client,
    /// Only connections with a member's certificate: the admin and peer ports.
    Members,
}

/// A bundle that is ready for use.
struct Applied {
    bundle: Bundle,
    client_port: Arc<ServerConfig>,
    member_ports: Arc<ServerConfig>,
    grants: Grants,
}

impl Applied {
    /// Has no effect if it fails. Otherwise it updates `dialer`.
    fn new(bundle: Bundle, previous: Option<&Self>, dialer: &Dialer) -> Result<Self, TlsError> {
        let Bundle { certificates, policy, .. } = &bundle;
        let (client_port, member_ports) = (certificates.server(false)?, certificates.server(true)?);
        dialer.set_tls((policy.stage >= Stage::Dial).then_some(bundle.client()?));
        // The node starts regardless, because its own clock may be the fault.
        if let Err(error) = certificates.verify(&policy.member_name, Duration::from_secs(UnixTime::now().as_secs())) {
            tracing::warn!(error = chain(&error), "other nodes and clients may refuse this node's certificate");
        }
        let grants = Grants::new(policy, previous.map(|previous| &previous.grants));
        Ok(Self { bundle, client_port, member_ports, grants })
    }
}

/// The security state of a node.
pub(crate) struct Security {
    directory: PathBuf,
    applied: ArcSwap<Applied>,
    updating: Mutex<()>,
    /// Dials the other nodes.
    pub(crate) dialer: Dialer,
    logins: Logins,
    failure_log: FailureLog,
    metrics: SecurityMetrics,
}

impl Security {
    pub(crate) fn open(directory: &Path, metrics: SecurityMetrics) -> Result<Arc<Self>, BundleError> {
        let (bundle, dialer) = (Bundle::read(directory)?, Dialer::default());
        metrics.set_expiry(&bundle.certificates.validity()?);
        Ok(Arc::new(Self {
            directory: directory.to_owned(),
            applied: ArcSwap::from_pointee(Applied::new(bundle, None, &dialer)?),
            updating: Mutex::default(),
            dialer,
            logins: Logins::default(),
            failure_log: FailureLog::default(),
            metrics,
        }))
    }

    /// The first of `hosts` for which the node's certificate is valid, or else the cluster's name, which every certificate has.
    pub(crate) fn certified_host<'a>(&self, mut hosts: impl Iterator<Item = &'a str>) -> String {
        let applied = self.applied.load();
        let Bundle { certificates, policy, .. } = &applied.bundle;
        hosts.find(|host| certificates.is_valid_for(host)).map_or_else(|| policy.member_name.clone(), str::to_owned)
    }

    /// Applies a bundle unless the current one is newer. Returns the generation in effect.
    fn apply(&self, bundle: Bundle) -> Result<u64, BundleError> {
        let _updating = self.updating.lock();
        let (current, generation) = (self.applied.load(), bundle.policy.generation);
        if generation < current.bundle.policy.generation || bundle == current.bundle {
            return Ok(current.bundle.policy.generation);
        }
        let (validity, stage) = (bundle.certificates.validity()?, bundle.policy.stage);
        let applied = Arc::new(Applied::new(bundle, Some(&current), &self.dialer)?);
        self.applied.store(Arc::clone(&applied));
        // After the swap, so that a client that reconnects finds its new rights.
        current.grants.revoke_for(&applied.grants);
        self.metrics.set_expiry(&validity);
        tracing::info!(generation, ?stage, "applied new certificates or a new access policy");
        Ok(generation)
    }

    /// Applies changes of the directory. Invalid files leave the current bundle in effect.
    pub(crate) async fn reload(self: Arc<Self>, stop: CancellationToken) {
        let mut reported = None;
        while stop.run_until_cancelled(tokio::time::sleep(RELOAD_INTERVAL)).await.is_some() {
            let security = Arc::clone(&self);
            let outcome = tokio::task::spawn_blocking(move || security.apply(Bundle::read(&security.directory)?)).await;
            let failure = outcome.ok().and_then(Result::err).map(|error| chain(&error));
            if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!(error, "cannot reload the security directory; the previous files stay in effect");
            }
            reported = failure;
        }
    }
}
