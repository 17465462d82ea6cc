//! Certificates and users: from `spec.tls`, `spec.auth` and the StorageUsers to the bundle of each role.
//!
//! `issuer` and `users` find what is wanted, `rollout` decides the next bundles, `delivery` sends them to the nodes, and `conditions`
//! reports on them. The operator's Secret has all bundles, and is the only state that survives a restart of the controller. The
//! Secrets that nodes mount are copies of its parts.

mod conditions;
mod delivery;
mod issuer;
mod keyring;
mod rollout;
mod users;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::Extensible;
use thermocline_crds::v1alpha1::{StorageCluster, ValidatedPool, ValidatedTier};
use thermocline_security::{AccessPolicy, Bundle, CA_FILE, Dialer, Files, MemberRole, Stage};

use self::delivery::Delivery;
pub(crate) use self::delivery::Target;
use self::issuer::Issued;
use self::keyring::{Bundles, Keyring};
use self::rollout::Progress;
use self::users::Users;
use crate::chain;
use crate::home::{Home, HostState, Place, Placement, SECURED, Volume};

/// The Secret that Active nodes mount: their certificate and key, the CA certificates, and the users with their password hashes.
#[must_use]
pub fn bundle_secret(cluster: &str) -> String {
    format!("{cluster}-security")
}

/// The Secret of a role. No pod mounts that of the operator, which has the keys of all roles.
pub(crate) fn role_secret(cluster: &str, role: MemberRole) -> String {
    if role == MemberRole::Active { bundle_secret(cluster) } else { format!("{}-{role}", bundle_secret(cluster)) }
}

/// The Secret with only the CA certificates, for clients.
#[must_use]
pub fn ca_secret(cluster: &str) -> String {
    format!("{cluster}-client-ca")
}

/// The security of one cluster.
#[derive(Default)]
pub(crate) struct Security {
    /// Dials the admin API of Active nodes as the current stage requires.
    pub(crate) dialer: Dialer,
    is_loaded: bool,
    bundles: Option<Bundles>,
    /// Whether all Secrets have the current bundles.
    is_stored: bool,
    /// The edges and validators that may mount the Secret of the Active nodes, as all did before roles. `None` until it is known.
    sharing_nodes: Option<Vec<String>>,
    /// Set while there is no bundle, and nodes must not start without one.
    awaits_bundle: bool,
    /// Why the wanted certificate cannot be used.
    problem: Option<String>,
    /// A problem of a certificate that is in use.
    warning: Option<String>,
    /// Whether the nodes do not have exactly the wanted certificates yet.
    is_replacing_ca: bool,
    users: Users,
    delivery: Delivery,
}

impl Security {
    pub(crate) fn new() -> Self {
        Self { dialer: Dialer::default().expecting(&[MemberRole::Active]), ..Self::default() }
    }

    /// Dials edges and validators.
    pub(crate) fn layer_dialer(&self) -> Dialer {
        self.dialer.expecting(&[MemberRole::Edge, MemberRole::Validator])
    }

    /// Reads the stored bundles, once. An operator without roles has written only the Secret of the Active nodes.
    pub(crate) async fn load<H: Home>(&mut self, home: &H, cluster: &StorageCluster) -> Result<(), H::Error> {
        if !self.is_loaded {
            let shared = home.secret(&bundle_secret(name(cluster))).await?;
            let shared = shared.and_then(|files| Bundles::of_shared(Bundle::from_files(&files).ok()?));
            let own = home.secret(&role_secret(name(cluster), MemberRole::Operator)).await?;
            let own = own.and_then(|files| Bundles::from_files(&files).ok());
            if let Some(latest) = shared.into_iter().chain(own).max_by_key(|bundles| bundles.policy.generation) {
                self.adopt(latest);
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
            is_delivered: self.is_stored
                && self.delivery.pending(self.generation()).is_empty()
                && self.delivery.has_targets(),
            is_delivered_where_possible: self.is_stored && self.delivery.has_reached_all_reachable(self.generation()),
            // If the bundle of a secured cluster is lost, a new rollout would open the cluster to everyone.
            skips_stages: !has_running_nodes || (self.bundles.is_none() && conditions::is_enforced(cluster)),
            secret_delay: home.secret_delay(),
        };
        self.awaits_bundle = spec.is_secured() && progress.skips_stages;
        (self.problem, self.warning) = (None, None);
        if !has_running_nodes {
            self.sharing_nodes = Some(Vec::new());
        }
        let wanted = if spec.is_secured() { self.wanted(home, cluster, addresses, now).await? } else { None };
        let wanted_ca = wanted.as_ref().map(|wanted| wanted.keyring.ca().to_owned());
        let Some(next) = rollout::next(self.bundles.as_ref(), wanted, progress) else { return Ok(()) };
        self.is_replacing_ca = wanted_ca.is_some_and(|ca| ca != next.keyring.ca());
        if next.policy.stage == Stage::Off && self.bundles.as_ref() == Some(&next) {
            return Ok(());
        }
        self.store(home, name(cluster), next).await
    }

    /// The write of the operator's Secret commits the bundles. The copies are written again after a failure.
    async fn store<H: Home>(&mut self, home: &H, cluster: &str, next: Bundles) -> Result<(), H::Error> {
        let Ok(files) = next.to_files() else { return Ok(()) };
        store(home, &role_secret(cluster, MemberRole::Operator), &files).await?;
        self.is_stored = false;
        if self.bundles.as_ref() != Some(&next) {
            self.adopt(next.clone());
        }
        for role in [MemberRole::Active, MemberRole::Edge, MemberRole::Validator] {
            let Ok(files) = next.of(role).to_files() else { return Ok(()) };
            store(home, &role_secret(cluster, role), &files).await?;
        }
        store(home, &ca_secret(cluster), &[(CA_FILE.to_owned(), next.keyring.ca().as_bytes().to_vec())].into()).await?;
        self.is_stored = true;
        Ok(())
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
    ) -> Result<Option<Bundles>, H::Error> {
        let (spec, mut policy) = (cluster.extensions(), AccessPolicy::default());
        policy.member_name = home.dns_names().into_iter().next().unwrap_or_default();
        policy.allow_plaintext = spec.tls.as_ref().is_none_or(|tls| tls.allow_plaintext);
        policy.allow_anonymous = !spec.requires_login();
        policy.users =
            self.users.resolve(home, name(cluster), self.bundles.as_ref().map(|bundles| &bundles.policy)).await?;
        let issued = issuer::certificates(home, name(cluster), &spec.tls.unwrap_or_default(), addresses, now).await?;
        self.problem = issued.as_ref().err().cloned();
        self.warning = issued.as_ref().ok().and_then(|issued| issued.warning.clone());
        let keyring =
            issued.ok().map(|issued| self.distributable(issued)).or_else(|| Some(self.active()?.keyring.clone()));
        Ok(keyring.map(|keyring| Bundles { keyring, policy }))
    }

    /// The key of the Active nodes stays out of their Secret for as long as another role may mount it.
    fn distributable(&self, issued: Issued) -> Keyring {
        let may_be_shared = self.sharing_nodes.as_ref().is_none_or(|nodes| !nodes.is_empty());
        let is_withheld = |current: &&Bundles| {
            let has_key = |keyring: &Keyring| keyring.has_role(MemberRole::Active, &current.policy.member_name);
            may_be_shared && has_key(&issued.keyring) && !has_key(&current.keyring)
        };
        match (self.bundles.as_ref().filter(is_withheld), &issued.shared) {
            (Some(_), Some(shared)) => Keyring::shared(shared),
            (Some(current), None) => current.keyring.clone(),
            (None, _) => issued.keyring,
        }
    }

    fn adopt(&mut self, bundles: Bundles) {
        match bundles.of(MemberRole::Operator).client() {
            Ok(tls) => {
                self.dialer.set_tls((bundles.policy.stage >= Stage::Dial).then(|| tls.clone()));
                self.delivery.dialer.set_tls(Some(tls));
            }
            Err(error) => tracing::warn!(error = %chain(&error), "the stored certificate is unusable"),
        }
        self.bundles = Some(bundles);
    }

    fn active(&self) -> Option<&Bundles> {
        self.bundles.as_ref().filter(|bundles| bundles.policy.stage != Stage::Off)
    }

    fn generation(&self) -> u64 {
        self.bundles.as_ref().map_or(0, |bundles| bundles.policy.generation)
    }

    /// Sends the bundles to the nodes that lack them, in the background. `sharing_nodes` may mount the Secret of the Active nodes
    /// without being one.
    pub(crate) fn deliver(&mut self, targets: BTreeMap<String, Target>, sharing_nodes: Vec<String>) {
        self.sharing_nodes = Some(sharing_nodes);
        if let Some(bundles) = self.bundles.as_ref().filter(|bundles| bundles.policy.stage != Stage::Off) {
            self.delivery.send(bundles, targets);
        }
    }

    /// Whether no stage and no delivery is outstanding.
    pub(crate) fn is_settled(&self) -> bool {
        self.active().is_none_or(|bundle| {
            bundle.policy.stage == Stage::Enforce && self.delivery.pending(self.generation()).is_empty()
        })
    }

    /// The problems with certificates that need attention.
    pub(crate) fn concerns(&self) -> impl Iterator<Item = String> {
        let rejection = self.active().and_then(|_| self.delivery.rejection());
        [self.problem.clone(), self.warning.clone(), rejection].into_iter().flatten()
    }

    /// Why no node can start.
    pub(crate) fn blocker(&self) -> Option<&str> {
        self.problem.as_deref().filter(|_| self.awaits_bundle && self.active().is_none())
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

    fn volume(&self, node: &str, tier: &str) -> Option<Volume> {
        self.inner.volume(node, tier)
    }

    fn host_state(&self, node: &str) -> HostState {
        self.inner.host_state(node)
    }

    fn layer_host(&self, node: &str) -> Option<String> {
        self.inner.layer_host(node)
    }

    fn load_balancer(&self) -> Option<String> {
        self.inner.load_balancer()
    }
}

#[cfg(test)]
mod tests {
    use thermocline_security::authority::Authority;

    use super::*;

    #[test]
    fn the_key_of_the_active_nodes_waits_until_no_other_role_mounts_their_secret() {
        let now = Duration::from_secs(1_800_000_000);
        let authority = Authority::generate(now).unwrap();
        let issue = |name: String| authority.issue(&["demo".to_owned(), name], now, now).unwrap();
        let [old, renewed] = [(); 2].map(|()| issue("other".to_owned()));
        let roles = Keyring::new(|role| issue(role.dns_name("demo")));
        let (waiting, done) = (Some(vec!["ledger-3".to_owned()]), Some(Vec::new()));
        for (current, sharing_nodes, shared, expected) in [
            (Keyring::shared(&old), None, Some(&renewed), Keyring::shared(&renewed)),
            (Keyring::shared(&old), waiting.clone(), Some(&renewed), Keyring::shared(&renewed)),
            (Keyring::shared(&old), waiting.clone(), None, Keyring::shared(&old)),
            (Keyring::shared(&old), done, Some(&renewed), roles.clone()),
            // A later restart of a validator does not bring the shared certificate back.
            (roles.clone(), waiting, Some(&renewed), roles.clone()),
        ] {
            let mut policy = AccessPolicy::default();
            policy.member_name = "demo".to_owned();
            let security =
                Security { bundles: Some(Bundles { keyring: current, policy }), sharing_nodes, ..Security::new() };
            let issued = Issued { keyring: roles.clone(), shared: shared.cloned(), warning: None };
            assert_eq!(security.distributable(issued), expected);
        }
    }
}
