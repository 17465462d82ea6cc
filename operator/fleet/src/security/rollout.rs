//! The next bundle of a cluster. Pure.
//!
//! Nodes apply a bundle at different times, so each one is compatible with the one before it. Security is switched on and off one
//! [`Stage`] at a time. A CA is replaced in three steps: trust both, change the certificate, trust only the new one.

use std::time::Duration;

use thermocline_security::{AccessPolicy, Bundle, Certificates, Stage};

/// Requests on the connections of the previous stage finish within this time.
const MIN_STAGE: Duration = Duration::from_secs(2);

/// The end state of a secured cluster.
#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) certificates: Certificates,
    /// Its generation and stage are ignored.
    pub(super) policy: AccessPolicy,
}

#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// Unix time.
    pub(super) now: Duration,
    /// Whether every node has confirmed the current bundle.
    pub(super) is_delivered: bool,
    /// Whether every reachable node has. The others get it from their volume.
    pub(super) is_delivered_where_possible: bool,
    /// Whether there is no node with which the next stage has to be compatible.
    pub(super) skips_stages: bool,
    pub(super) secret_delay: Duration,
}

impl Progress {
    /// Whether a bundle of this age has reached everyone who has mounted it.
    fn is_known(self, age: Duration) -> bool {
        self.is_delivered_where_possible && age >= self.secret_delay
    }
}

/// `wanted` is `None` if security is to be off. Returns `None` if the cluster has never had a bundle, and needs none.
pub(super) fn next(current: Option<&Bundle>, wanted: Option<Wanted>, progress: Progress) -> Option<Bundle> {
    let (stage, generation) = current.map_or((Stage::Off, 0), |bundle| (bundle.policy.stage, bundle.policy.generation));
    let age = progress.now.saturating_sub(Duration::from_millis(generation));
    let next_stage = next_stage(stage, wanted.is_some(), age, progress);
    let mut next = match (wanted, current.filter(|_| stage != Stage::Off)) {
        (None, _) => current?.clone(),
        (Some(wanted), None) => Bundle::new(wanted.certificates, wanted.policy),
        (Some(wanted), Some(current)) => {
            let is_known = progress.is_known(age);
            Bundle::new(next_certificates(current, &wanted.certificates, is_known, progress.now), wanted.policy)
        }
    };
    (next.policy.stage, next.policy.generation) = (next_stage, generation);
    if current != Some(&next) {
        next.policy.generation = u64::try_from(progress.now.as_millis()).unwrap_or(0).max(generation.saturating_add(1));
    }
    Some(next)
}

fn next_stage(stage: Stage, is_wanted: bool, age: Duration, progress: Progress) -> Stage {
    let is_complete = progress.is_delivered && age >= MIN_STAGE;
    match (stage, is_wanted) {
        (_, true) if progress.skips_stages => Stage::Enforce,
        (_, false) if progress.skips_stages => Stage::Off,
        (Stage::Off, true) => Stage::Accept,
        (Stage::Accept, true) if is_complete => Stage::Dial,
        (Stage::Dial, true) if is_complete || progress.is_known(age) => Stage::Enforce,
        (Stage::Enforce, false) => Stage::Dial,
        (Stage::Dial, false) if is_complete => Stage::Accept,
        // A node that has never been restarted with the bundle cannot confirm it.
        (Stage::Accept, false) if is_complete || age >= progress.secret_delay + MIN_STAGE => Stage::Off,
        _ => stage,
    }
}

/// `is_known` says that all nodes, and all clients that mount the CA Secret, have the current certificates.
fn next_certificates(bundle: &Bundle, wanted: &Certificates, is_known: bool, now: Duration) -> Certificates {
    let current = &bundle.certificates;
    let is_valid = |certificates: &Certificates| certificates.verify(&bundle.policy.member_name, now).is_ok();
    if current == wanted || !is_valid(current) {
        return wanted.clone();
    }
    let added: Vec<&str> = wanted.authorities().filter(|new| current.authorities().all(|old| old != *new)).collect();
    if !added.is_empty() {
        return current.trusting(&format!("{}\n{}\n", current.ca.trim_end(), added.join("\n")));
    }
    if current.chain == wanted.chain {
        return if is_known { wanted } else { current }.clone();
    }
    let has_same_ca = current.authorities().any(|ca| is_valid(&current.trusting(ca)) && is_valid(&wanted.trusting(ca)));
    if has_same_ca || is_known { wanted.trusting(&current.ca) } else { current.clone() }
}

#[cfg(test)]
mod tests {
    use thermocline_security::authority::Authority;

    use super::*;

    const START: Duration = Duration::from_secs(1_800_000_000);
    const MINUTE: Duration = Duration::from_mins(1);

    fn wanted(authority: &Authority, lifetime: Duration) -> Wanted {
        let mut policy = AccessPolicy::default();
        policy.member_name = "demo".to_owned();
        Wanted { certificates: authority.issue(&["demo".to_owned()], START, lifetime).unwrap(), policy }
    }

    fn of_new_ca() -> Wanted {
        wanted(&Authority::generate(START).unwrap(), 60 * MINUTE)
    }

    fn enforced(wanted: Wanted) -> Bundle {
        let progress = Progress {
            now: START,
            is_delivered: false,
            is_delivered_where_possible: false,
            skips_stages: true,
            secret_delay: MINUTE,
        };
        next(None, Some(wanted), progress).unwrap()
    }

    /// The distinct bundles of ten reconciliations, two minutes apart.
    fn steps(from: Option<&Bundle>, wanted: Option<&Wanted>, is_delivered: bool) -> Vec<Bundle> {
        let mut all = Vec::from_iter(from.cloned());
        for round in 1..=10 {
            let now = START + 2 * round * MINUTE;
            let progress = Progress {
                now,
                is_delivered,
                is_delivered_where_possible: is_delivered,
                skips_stages: false,
                secret_delay: MINUTE,
            };
            all.extend(next(all.last(), wanted.cloned(), progress));
        }
        all.dedup();
        assert!(all.is_sorted_by(|earlier, later| earlier.policy.generation < later.policy.generation));
        all
    }

    fn stages(bundles: &[Bundle]) -> Vec<Stage> {
        bundles.iter().map(|bundle| bundle.policy.stage).collect()
    }

    #[test]
    fn a_running_cluster_passes_through_every_stage_and_a_new_one_through_none() {
        use Stage::{Accept, Dial, Enforce, Off};
        assert_eq!(stages(&steps(None, Some(&of_new_ca()), true)), [Accept, Dial, Enforce]);
        assert_eq!(stages(&steps(Some(&enforced(of_new_ca())), None, true)), [Enforce, Dial, Accept, Off]);
        assert_eq!(steps(None, None, true), []);
    }

    #[test]
    fn a_node_that_does_not_confirm_stops_the_rollout_but_not_its_reversal() {
        let stuck = steps(None, Some(&of_new_ca()), false);
        assert_eq!(stages(&stuck), [Stage::Accept]);
        assert_eq!(stages(&steps(stuck.last(), None, false)), [Stage::Accept, Stage::Off]);
    }

    #[test]
    fn a_node_that_is_down_does_not_keep_the_policy_from_being_enforced_again() {
        let progress = Progress {
            now: START,
            is_delivered: false,
            is_delivered_where_possible: true,
            skips_stages: false,
            secret_delay: MINUTE,
        };
        assert_eq!(
            [MINUTE / 2, MINUTE].map(|age| next_stage(Stage::Dial, true, age, progress)),
            [Stage::Dial, Stage::Enforce]
        );
    }

    #[test]
    fn neighbouring_bundles_accept_each_other_while_the_ca_is_replaced() {
        let (old, new) = (enforced(of_new_ca()), of_new_ca());
        let all = steps(Some(&old), Some(&new), true);
        for [before, after] in all.array_windows() {
            for (presented, trusted) in [(before, after), (after, before)] {
                presented.certificates.trusting(&trusted.certificates.ca).verify("demo", START).unwrap();
            }
        }
        assert_eq!(all.last().unwrap().certificates, new.certificates);
        assert_eq!(steps(Some(&old), Some(&new), false).last().unwrap().certificates.chain, old.certificates.chain);
    }

    #[test]
    fn a_renewal_and_the_replacement_of_an_expired_certificate_wait_for_no_node() {
        let authority = Authority::generate(START).unwrap();
        for (lifetime, new) in [(60 * MINUTE, wanted(&authority, 60 * MINUTE)), (MINUTE, of_new_ca())] {
            let all = steps(Some(&enforced(wanted(&authority, lifetime))), Some(&new), false);
            assert_eq!(all[1].certificates, new.certificates);
        }
    }
}
