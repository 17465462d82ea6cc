//! Takes and keeps the lease by which one of several operators acts.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::time::Instant;

use crate::lease::{Decision, Held, decide};

/// How long a lease outlives its last renewal.
const LASTS: Duration = Duration::from_secs(15);
/// Who could not renew it for so long stops to act, well before another one begins.
const GIVEN_UP: Duration = Duration::from_secs(10);
/// Between two looks or renewals.
const EVERY: Duration = Duration::from_secs(2);

/// A lease that is not held any more.
#[derive(Debug, thiserror::Error)]
pub enum ElectionError {
    /// Another operator holds it.
    #[error("the lease {lease} was taken by {by}")]
    Taken {
        /// Which.
        lease: String,
        /// By whom.
        by: String,
    },
    /// It could not be renewed in time.
    #[error("the lease {lease} could not be renewed for {GIVEN_UP:?}")]
    Silent {
        /// Which.
        lease: String,
        /// Why, at last.
        #[source]
        source: Option<kube::Error>,
    },
}

/// What came of a renewal.
enum Renewal {
    Done,
    /// Somebody wrote meanwhile: who that was is seen next time.
    Overtaken,
    /// Another operator holds it.
    Taken(String),
}

/// One operator's part in the election.
pub struct Election {
    leases: Api<Lease>,
    name: String,
    me: String,
    clock: fn() -> Timestamp,
}

impl Election {
    /// For a lease of a namespace; `me` is unique among the operators.
    pub fn new(client: Client, namespace: &str, name: &str, me: &str, clock: fn() -> Timestamp) -> Self {
        Self { leases: Api::namespaced(client, namespace), name: name.to_owned(), me: me.to_owned(), clock }
    }

    /// Waits until this operator is to act.
    pub async fn win(&self) {
        let mut seen: Option<(Lease, Instant)> = None;
        loop {
            match self.look(&mut seen).await {
                Ok(Decision::Renew) => return,
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, lease = self.name, "cannot read or update the leader lease"),
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    /// Keeps the lease; returns when this operator may not act any more.
    pub async fn hold(&self) -> ElectionError {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(EVERY).await;
            let (asked, left) = (Instant::now(), GIVEN_UP.saturating_sub(renewed.elapsed()));
            let error = match tokio::time::timeout(left, self.renew()).await {
                Ok(Ok(Renewal::Done)) => {
                    // The lease lasts from when it was written, and that was before the answer came.
                    renewed = asked;
                    continue;
                }
                Ok(Ok(Renewal::Taken(by))) => return ElectionError::Taken { lease: self.name.clone(), by },
                Ok(Err(error)) => Some(error),
                Ok(Ok(Renewal::Overtaken)) | Err(_) => None,
            };
            if renewed.elapsed() >= GIVEN_UP {
                return ElectionError::Silent { lease: self.name.clone(), source: error };
            }
        }
    }

    /// Gives it up, so that another operator need not wait.
    pub async fn release(&self) {
        if let Ok(Some(lease)) = self.leases.get_opt(&self.name).await
            && held(&lease).is_some_and(|held| held.by == self.me)
            && let Err(error) = self.write(lease, "").await
        {
            tracing::warn!(%error, lease = self.name, "cannot release the leader lease; it will expire");
        }
    }

    /// One look, and what follows from it; [`Decision::Renew`] once the lease is this operator's.
    async fn look(&self, seen: &mut Option<(Lease, Instant)>) -> Result<Decision, kube::Error> {
        let Some(lease) = self.leases.get_opt(&self.name).await? else {
            let new =
                Lease { metadata: ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() }, spec: None };
            return self.write(new, &self.me).await;
        };
        let since = match seen {
            Some((before, since)) if before.spec == lease.spec => *since,
            _ => {
                let now = Instant::now();
                *seen = Some((lease.clone(), now));
                now
            }
        };
        match decide(held(&lease).as_ref(), since.elapsed(), &self.me) {
            // Also one's own, of a run before: it may run out at any moment.
            Decision::Take | Decision::Renew => self.write(lease, &self.me).await,
            Decision::Wait => Ok(Decision::Wait),
        }
    }

    async fn renew(&self) -> Result<Renewal, kube::Error> {
        let lease = self.leases.get(&self.name).await?;
        if let Some(other) = held(&lease).filter(|held| held.by != self.me) {
            return Ok(Renewal::Taken(other.by));
        }
        let written = self.write(lease, &self.me).await?;
        Ok(if written == Decision::Renew { Renewal::Done } else { Renewal::Overtaken })
    }

    /// Writes a name, provided that the lease is still as it was read.
    async fn write(&self, mut lease: Lease, by: &str) -> Result<Decision, kube::Error> {
        let before = lease.spec.take().unwrap_or_default();
        let changes_hands = before.holder_identity.as_deref() != Some(by);
        let now = MicroTime((self.clock)());
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(by.to_owned()),
            lease_duration_seconds: i32::try_from(LASTS.as_secs()).ok(),
            acquire_time: if changes_hands { Some(now.clone()) } else { before.acquire_time },
            renew_time: Some(now),
            lease_transitions: Some(before.lease_transitions.unwrap_or_default() + i32::from(changes_hands)),
            ..before
        });
        let written = match lease.metadata.resource_version {
            Some(_) => self.leases.replace(&self.name, &PostParams::default(), &lease).await,
            None => self.leases.create(&PostParams::default(), &lease).await,
        };
        match written {
            Ok(_) => Ok(Decision::Renew),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => Ok(Decision::Wait),
            Err(error) => Err(error),
        }
    }
}

fn held(lease: &Lease) -> Option<Held> {
    let spec = lease.spec.as_ref()?;
    let lasts = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let lasts = lasts.map_or(LASTS, Duration::from_secs);
    Some(Held { by: spec.holder_identity.clone().unwrap_or_default(), lasts })
}
