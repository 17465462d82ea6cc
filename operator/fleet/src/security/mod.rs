//! Certificates and users: from `spec.tls`, `spec.auth` and the StorageUsers to the bundle that every node has.
//!
//! `issuer` and `users` find what is wanted, `rollout` decides the next bundle, `delivery` sends it to the nodes, and `conditions`
//! reports on it. The bundle Secret is the only state that survives a restart of the controller.

mod conditions;
mod delivery;
mod issuer;
mod rollout;
mod users;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{StorageCluster, ValidatedPool, ValidatedTier};
use thermocline_security::{AccessPolicy, Bundle, CA_FILE, Dialer, Files, Stage};

use self::delivery::Delivery;
pub(crate) use self::delivery::Target;
use self::rollout::{Progress, Wanted};
use self::users::Users;
use crate::chain;
use crate::home::{Home, Place, Placement, SECURED};

/// The Secret that nodes mount: their certificate and key, the CA certificates, and the users with their password hashes.
#[must_use]
pub fn bundle_secret(cluster: &str) -> String {
    format!("{cluster}-security")
}

/// The Secret with only the CA certificates, for clients.
#[must_use]
pub fn ca_secret(cluster: &str) -> String {
    format!("{cluster}-client-ca")
}

/// The security of one cluster.
#[derive(Default)]
pub(crate) struct Security {
    /// Dials the admin API as the current stage requires.
    pub(crate) dialer: Dialer,
    is_loaded: bool,
    bundle: Option<Bundle>,
    /// Set while there is no bundle, and nodes must not start without one.
    awaits_bundle: bool,
    /// Why the wanted certificate cannot be used.
    problem: Option<String>,
    /// Whether the nodes do not have exactly the wanted certificates yet.
    is_replacing_ca: bool,
    users: Users,
    delivery: Delivery,
}

impl Security {
    /// Reads the stored bundle, once.
    pub(crate) async fn load<H: Home>(&mut self, home: &H, cluster: &StorageCluster) -> Result<(), H::Error> {
        if !self.is_loaded {
            let stored = home.secret(&bundle_secret(name(cluster))).await?;
            if let Some(bundle) = stored.and_then(|files| Bundle::from_files(&files).ok()) {
                self.adopt(bundle);
            }
            self.is_loaded = true;
        }
        Ok(())
    }

    /// Takes the stored bundle one step towards the spec. `addresses` are the nodes' fixed IP addresses.
    pub(crate) async fn reconcile<H: Home>(
        &mut self,
        home: &H,
        cluster: &StorageCluster,
        addresses: &[IpAddr],
        has_running_nodes: bool,
        now: Timestamp,
    ) -> Result<(), H::Error> {
        let (spec, now) = (cluster.extensions(), now.as_duration().unsigned_abs());
        let progress = Progress {
            now,
            is_delivered: self.delivery.pending(self.generation()).is_empty() && self.delivery.has_targets(),
            is_delivered_where_possible: self.delivery.has_reached_all_reachable(self.generation()),
            // If the bundle of a secured cluster is lost, a new rollout would open the cluster to everyone.
            skips_stages: !has_running_nodes || (self.bundle.is_none() && conditions::is_enforced(cluster)),
            secret_delay: home.secret_delay(),
        };
        self.awaits_bundle = spec.is_secured() && progress.skips_stages;
        self.problem = None;
        let wanted = if spec.is_secured() { self.wanted(home, cluster, addresses, now).await? } else { None };
        let wanted_ca = wanted.as_ref().map(|wanted| wanted.certificates.ca.clone());
        let Some(next) = rollout::next(self.bundle.as_ref(), wanted, progress) else { return Ok(()) };
        self.is_replacing_ca = wanted_ca.is_some_and(|ca| ca != next.certificates.ca);
        let is_new = self.bundle.as_ref() != Some(&next);
        if next.policy.stage == Stage::Off && !is_new {
            return Ok(());
        }
        let Ok(files) = next.to_files() else { return Ok(()) };
        let ca = [(CA_FILE.to_owned(), next.certificates.ca.clone().into_bytes())].into();
        store(home, &bundle_secret(name(cluster)), &files).await?;
        if is_new {
            self.adopt(next);
        }
        store(home, &ca_secret(name(cluster)), &ca).await
    }

    /// Records that [`reconcile`](Self::reconcile) has failed. The current bundle stays in effect, and the round goes on.
    pub(crate) fn note_failure(&mut self, error: &(dyn std::error::Error + 'static)) {
        self.problem = Some(format!("cannot update certificates and users: {}", chain(error)));
        self.users.resolved.clear();
    }

    /// An unusable certificate keeps the current one in effect, and does not delay changes to users.
    async fn wanted<H: Home>(
        &mut self,
        home: &H,
        cluster: &StorageCluster,
        addresses: &[IpAddr],
        now: Duration,
    ) -> Result<Option<Wanted>, H::Error> {
        let (spec, mut policy) = (cluster.extensions(), AccessPolicy::default());
        policy.member_name = home.dns_names().into_iter().next().unwrap_or_default();
        policy.allow_plaintext = spec.tls.as_ref().is_none_or(|tls| tls.allow_plaintext);
        policy.allow_anonymous = !spec.requires_login();
        policy.users = self.users.resolve(home, name(cluster), self.bundle.as_ref()).await?;
        let issued = issuer::certificates(home, name(cluster), &spec.tls.unwrap_or_default(), addresses, now).await?;
        self.problem = issued.as_ref().err().cloned();
        let certificates = issued.ok().or_else(|| Some(self.active()?.certificates.clone()));
        Ok(certificates.map(|certificates| Wanted { certificates, policy }))
    }

    fn adopt(&mut self, bundle: Bundle) {
        match bundle.certificates.client(&bundle.policy.member_name) {
            Ok(tls) => {
                self.dialer.set_tls((bundle.policy.stage >= Stage::Dial).then(|| tls.clone()));
                self.delivery.dialer.set_tls(Some(tls));
            }
            Err(error) => tracing::warn!(error = %chain(&error), "the stored certificate is unusable"),
        }
        self.bundle = Some(bundle);
    }

    fn active(&self) -> Option<&Bundle> {
        self.bundle.as_ref().filter(|bundle| bundle.policy.stage != Stage::Off)
    }

    fn generation(&self) -> u64 {
        self.bundle.as_ref().map_or(0, |bundle| bundle.policy.generation)
    }

    /// Sends the bundle to the nodes that lack it, in the background.
    pub(crate) fn deliver(&mut self, targets: BTreeMap<String, Target>) {
        if let Some(bundle) = self.bundle.as_ref().filter(|bundle| bundle.policy.stage != Stage::Off) {
            self.delivery.send(bundle, targets);
        }
    }

    /// Whether no stage and no delivery is outstanding.
    pub(crate) fn is_settled(&self) -> bool {
        self.active().is_none_or(|bundle| {
            bundle.policy.stage == Stage::Enforce && self.delivery.pending(self.generation()).is_empty()
        })
    }

    /// Why the wanted certificate cannot be used.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Why no node can start.
    pub(crate) fn blocker(&self) -> Option<&str> {
        self.problem().filter(|_| self.awaits_bundle && self.active().is_none())
    }

    /// A placement that gives nodes the bundle if they need it.
    pub(crate) fn placement<'a, P>(&self, inner: &'a P) -> Secured<'a, P> {
        Secured { inner, is_secured: self.awaits_bundle || self.active().is_some() }
    }
}

fn name(cluster: &StorageCluster) -> &str {
    cluster.metadata.name.as_deref().unwrap_or_default()
}

/// Also restores a Secret that someone has changed or deleted.
async fn store<H: Home>(home: &H, name: &str, files: &Files) -> Result<(), H::Error> {
    if home.secret(name).await?.as_ref() != Some(files) {
        home.write_secret(name, files).await?;
    }
    Ok(())
}

pub(crate) struct Secured<'a, P> {
    inner: &'a P,
    is_secured: bool,
}

impl<P: Placement> Placement for Secured<'_, P> {
    fn place(&self, node: &str, number: u32, pool: &ValidatedPool) -> Place {
        let mut place = self.inner.place(node, number, pool);
        if self.is_secured {
            place.runs_in.push_str(SECURED);
        }
        place
    }

    fn misfit(&self, node: &str, tiers: &[ValidatedTier]) -> Option<String> {
        self.inner.misfit(node, tiers)
    }

    fn layer_host(&self, node: &str) -> Option<String> {
        self.inner.layer_host(node)
    }

    fn load_balancer(&self) -> Option<String> {
        self.inner.load_balancer()
    }
}
