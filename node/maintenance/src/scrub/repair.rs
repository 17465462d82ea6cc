//! Watches the node's data replicas: marks the damaged ones as unfit to lead, and has them rebuilt or patched.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Engine, LostRange};
use thermocline_shard::fitness::Cause;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ReplicaId, Role};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::patching::{Attempts, patch};
use super::treatment::{Outcome, Symptoms, Treatment, treatment};
use super::{Scrubber, damage_of, lost_by};

const INTERVAL: Duration = Duration::from_millis(200);
/// A replica stays unfit this long after a failed read whose cause the scrub does not find.
const SUSPICION: Duration = Duration::from_secs(20);
/// A halted replica is not reopened sooner, so that the scrub can find the cause first.
const DIAGNOSIS: Duration = Duration::from_secs(3);
/// The pause after an attempt doubles between these.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const CONCURRENT_TREATMENTS: usize = 2;

/// A replica that is damaged, or under suspicion.
struct Case {
    /// The latest failed read.
    failure: Option<(Instant, String)>,
    halted_since: Option<Instant>,
    was_reopened: bool,
    is_in_treatment: bool,
    transferred: Option<Instant>,
    /// The last treatment, and when it may be repeated.
    last: Option<(Treatment, Instant)>,
    pause: Duration,
    patches: Attempts,
}

impl Default for Case {
    fn default() -> Self {
        Self {
            failure: None,
            halted_since: None,
            was_reopened: false,
            is_in_treatment: false,
            transferred: None,
            last: None,
            pause: FIRST_PAUSE,
            patches: Attempts::default(),
        }
    }
}

struct Repairer {
    scrubber: Arc<Scrubber>,
    cases: BTreeMap<ReplicaId, Case>,
    treatments: JoinSet<(ReplicaId, Treatment, Outcome)>,
}

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let mut repairer = Repairer { scrubber, cases: BTreeMap::new(), treatments: JoinSet::new() };
    loop {
        repairer.check_all().await;
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            Some(Ok((replica, treatment, outcome))) = repairer.treatments.join_next() => {
                repairer.end(replica, treatment, outcome);
            }
        }
    }
}

impl Repairer {
    async fn check_all(&mut self) {
        let host = Arc::clone(&self.scrubber.cluster.host);
        let (lost, mut damaged) = (host.store().lost_ranges(), 0);
        for resident in host.all() {
            if resident.replica().role() == Role::Data {
                damaged += i64::from(self.check(&resident, &lost).await);
            }
        }
        self.scrubber.metrics.damaged_replicas.set(damaged);
        self.cases.retain(|replica, case| {
            let is_here = case.is_in_treatment || host.resident(*replica).is_some();
            if !is_here {
                host.fitness().clear_damaged(*replica);
            }
            is_here
        });
    }

    /// Returns whether the replica is damaged.
    async fn check(&mut self, resident: &Arc<Resident<Engine>>, lost: &[LostRange]) -> bool {
        let (cluster, replica, now) = (Arc::clone(&self.scrubber.cluster), resident.replica(), Instant::now());
        let (id, damage, fitness) = (replica.id(), replica.damage(), cluster.host.fitness());
        if let Some(failure) = damage.take_failure() {
            self.cases.entry(id).or_default().failure = Some((now, failure));
        }
        let lost = lost_by(resident, lost);
        let known = damage_of(resident, &lost);
        let suspicion =
            self.cases.get(&id).and_then(|case| case.failure.clone()).filter(|(at, _)| now - *at < SUSPICION);
        let Some(reason) = known.clone().or_else(|| suspicion.map(|(_, failure)| failure)) else {
            if self.cases.get(&id).is_some_and(|case| !case.is_in_treatment) {
                self.cases.remove(&id);
                fitness.clear_damaged(id);
            }
            damage.set_defers_reads(false);
            damage.set_unpatchable(false);
            damage.set_screens_writes(!replica.leads() || is_irreplaceable(resident));
            return false;
        };
        fitness.report_damaged(id, format!("{}: {reason}", resident.shard()));
        let (peer, leads, is_halted) = (cluster.intact_peer(resident), replica.leads(), damage.is_halted());
        damage.set_screens_writes(true);
        damage.set_defers_reads(peer.is_some());

        let case = self.cases.entry(id).or_default();
        let peers = cluster.current_peers(resident);
        if peer.is_none() && !is_halted && !case.is_in_treatment && case.patches.reset_for(&lost, &peers) {
            (case.last, case.pause) = (None, FIRST_PAUSE);
        }
        damage.set_unpatchable(is_halted || case.patches.are_futile());
        case.halted_since = case.halted_since.or(Some(now)).filter(|_| is_halted);
        // It serves nothing, so a follower that is just as unfit is the better leader.
        if leads
            && case.halted_since.is_some_and(|since| now - since >= FIRST_PAUSE)
            && case.transferred.is_none_or(|at| now - at >= DIAGNOSIS)
            && let Some(successor) = replica.successor(&replica.group().other_data_voters(id))
        {
            case.transferred = Some(now);
            // If it fails, the replica has stopped and is reopened.
            drop(tokio::time::timeout(INTERVAL, replica.transfer_to(successor)).await);
        }
        let symptoms = Symptoms {
            has_lost_records: !lost.is_empty(),
            is_halted,
            was_reopened: case.was_reopened,
            leads,
            has_intact_peer: peer.is_some(),
            has_current_peer: !peers.is_empty(),
            has_failed_disk: fitness.has(Cause::DiskFailed),
        };
        let is_due = |wanted: &Treatment| {
            let is_diagnosed =
                *wanted != Treatment::Reopen || case.halted_since.is_some_and(|since| now - since >= DIAGNOSIS);
            is_diagnosed && case.last.is_none_or(|(last, due)| last != *wanted || now >= due)
        };
        let has_room = !case.is_in_treatment && self.treatments.len() < CONCURRENT_TREATMENTS;
        if let Some(treatment) = treatment(symptoms).filter(is_due).filter(|_| has_room) {
            case.is_in_treatment = true;
            let treated = treat(Arc::clone(&self.scrubber), Arc::clone(resident), treatment, peer, reason);
            self.treatments.spawn(async move { (id, treatment, treated.await) });
        }
        known.is_some()
    }

    fn end(&mut self, replica: ReplicaId, treatment: Treatment, outcome: Outcome) {
        let Some(case) = self.cases.get_mut(&replica) else { return };
        (case.is_in_treatment, case.halted_since) = (false, None);
        case.was_reopened |= treatment == Treatment::Reopen;
        case.last = Some((treatment, Instant::now() + case.pause));
        case.pause = LONGEST_PAUSE.min(case.pause * 2);
        if treatment == Treatment::Patch {
            case.patches.record(outcome);
        }
        if outcome == Outcome::Repaired {
            case.failure = None;
        }
    }
}

async fn treat(
    scrubber: Arc<Scrubber>,
    resident: Arc<Resident<Engine>>,
    treatment: Treatment,
    intact_peer: Option<(ReplicaId, NodeId)>,
    reason: String,
) -> Outcome {
    let (replica, shard) = (resident.replica().id().0, resident.shard().0);
    let outcome = match (treatment, intact_peer) {
        (Treatment::Rebuild, Some(leader)) => {
            tracing::warn!(replica, shard, reason, "rebuilding a damaged replica from its leader");
            if let Err(status) = scrubber.cluster.rebuild(&resident, leader).await {
                tracing::warn!(replica, shard, error = status.message(), "cannot rebuild a replica; retrying");
                return Outcome::Failed;
            }
            Outcome::Repaired
        }
        (Treatment::Rebuild, None) => Outcome::Failed,
        (Treatment::Patch, _) => patch(&scrubber, &resident).await,
        (Treatment::Reopen, _) => {
            scrubber.cluster.host.reopen(&resident).await;
            Outcome::Unrepaired
        }
    };
    if outcome == Outcome::Repaired {
        // Failed reads of the data that it has replaced.
        resident.replica().damage().take_failure();
        scrubber.metrics.rebuilds.inc();
        tracing::info!(replica, shard, ?treatment, "rebuilt a damaged replica");
    }
    outcome
}

/// Whether a halt of this leader would stop its shard: other members store data, so it cannot refuse an entry, and none can take over.
fn is_irreplaceable(resident: &Resident<Engine>) -> bool {
    let group = resident.replica().group();
    let has_other_copy = group.members.iter().any(|(id, member)| *id != group.replica && member.role == Role::Data);
    let can_take_over =
        |other: ReplicaId| group.can_be_asked_to_lead(other) && resident.replica().copies_to(other).is_none();
    has_other_copy && !group.other_data_voters(group.replica).into_iter().any(can_take_over)
}
