//! The next bundles of a cluster. Pure.
//!
//! Nodes apply a bundle at different times, so each one is compatible with the one before it. Security is switched on and off one
//! [`Stage`] at a time. A CA is replaced in three steps: trust both, change the certificate, trust only the new one. Roles
//! are required once every node presents one, and no longer required before any node presents a shared certificate again.

use std::time::Duration;

use thermocline_security::{Certificates, MemberRole, Stage};

use super::keyring::{Bundles, Keyring};

/// Requests on the connections of the previous stage finish within this time.
const MIN_STAGE: Duration = Duration::from_secs(2);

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

/// `wanted` is the end state, whose generation, stage and `require_roles` are ignored, or `None` if security is to be off. Returns
/// `None` if the cluster has never had a bundle, and needs none.
pub(super) fn next(current: Option<&Bundles>, wanted: Option<Bundles>, progress: Progress) -> Option<Bundles> {
    let (stage, generation) = current.map_or((Stage::Off, 0), |bundle| (bundle.policy.stage, bundle.policy.generation));
    let age = progress.now.saturating_sub(Duration::from_millis(generation));
    let next_stage = next_stage(stage, wanted.is_some(), age, progress);
    let mut next = match (wanted, current.filter(|_| stage != Stage::Off)) {
        (None, _) => current?.clone(),
        (Some(mut wanted), None) => {
            wanted.policy.require_roles = wanted.keyring.has_all_roles(&wanted.policy.member_name);
            wanted
        }
        (Some(wanted), Some(current)) => towards(current, wanted, age, progress),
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

/// The next certificates, with the wanted users.
fn towards(current: &Bundles, wanted: Bundles, age: Duration, progress: Progress) -> Bundles {
    let (Bundles { keyring: wanted, mut policy }, name) = (wanted, &current.policy.member_name);
    let (wants_roles, required_roles) = (wanted.has_all_roles(name), current.policy.require_roles);
    // The nodes must first learn to accept a shared certificate again.
    let is_known = progress.is_known(age) && (wants_roles || !required_roles);
    let keyring = next_keyring(&current.keyring, &wanted, name, is_known, progress.now);
    // Requests on the connections of the shared certificate get time to finish.
    let are_presented =
        age.checked_sub(2 * MIN_STAGE).is_some_and(|age| progress.is_known(age)) && current.keyring.has_all_roles(name);
    policy.require_roles =
        wants_roles && keyring.has_all_roles(name) && (required_roles || are_presented || progress.skips_stages);
    Bundles { keyring, policy }
}

/// `is_known` says that all nodes, and all clients that mount the CA Secret, have the current certificates.
fn next_keyring(current: &Keyring, wanted: &Keyring, member_name: &str, is_known: bool, now: Duration) -> Keyring {
    let is_valid = |certificates: &Certificates| certificates.verify(member_name, now).is_ok();
    if current == wanted || !MemberRole::ALL.into_iter().any(|role| is_valid(current.of(role))) {
        return wanted.clone();
    }
    let trusting_both = current.also_trusting(wanted.of(MemberRole::Operator));
    if trusting_both != *current {
        return trusting_both;
    }
    if MemberRole::ALL.into_iter().all(|role| current.of(role).chain == wanted.of(role).chain) {
        return if is_known { wanted } else { current }.clone();
    }
    Keyring::new(|role| {
        let (old, new) = (current.of(role), wanted.of(role));
        let has_same_ca = old.authorities().any(|ca| is_valid(&old.trusting(ca)) && is_valid(&new.trusting(ca)));
        let loses_role = current.has_role(role, member_name) && !wanted.has_role(role, member_name);
        if is_known || (has_same_ca && !loses_role) || !is_valid(old) { new.trusting(&old.ca) } else { old.clone() }
    })
}

#[cfg(test)]
mod tests {
    use thermocline_security::AccessPolicy;
    use thermocline_security::authority::Authority;

    use super::*;

    const START: Duration = Duration::from_secs(1_800_000_000);
    const MINUTE: Duration = Duration::from_mins(1);

    fn bundles(keyring: Keyring) -> Bundles {
        let mut policy = AccessPolicy::default();
        policy.member_name = "demo".to_owned();
        Bundles { keyring, policy }
    }

    fn wanted(authority: &Authority, lifetime: Duration) -> Bundles {
        bundles(Keyring::new(|role| {
            authority.issue(&["demo".to_owned(), role.dns_name("demo")], START, lifetime).unwrap()
        }))
    }

    fn shared(authority: &Authority) -> Bundles {
        bundles(Keyring::shared(&authority.issue(&["demo".to_owned()], START, 60 * MINUTE).unwrap()))
    }

    /// Checks that a node with one bundle accepts every role of the bundles before and after it.
    fn assert_compatible(all: &[Bundles]) {
        for [before, after] in all.array_windows() {
            for (presented, trusted) in [(before, after), (after, before), (after, after)] {
                assert!(!trusted.policy.require_roles || presented.keyring.has_all_roles("demo"));
                for role in MemberRole::ALL {
                    presented.keyring.of(role).trusting(trusted.keyring.ca()).verify("demo", START).unwrap();
                }
            }
        }
    }

    fn of_new_ca() -> Bundles {
        wanted(&Authority::generate(START).unwrap(), 60 * MINUTE)
    }

    fn enforced(wanted: Bundles) -> Bundles {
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
    fn steps(from: Option<&Bundles>, wanted: Option<&Bundles>, is_delivered: bool) -> Vec<Bundles> {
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

    fn stages(bundles: &[Bundles]) -> Vec<Stage> {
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
        assert_compatible(&all);
        assert_eq!(all.last().unwrap().keyring, new.keyring);
        let stuck = steps(Some(&old), Some(&new), false);
        assert_eq!(stuck.last().unwrap().keyring.trusting(old.keyring.ca()), old.keyring);
    }

    #[test]
    fn a_new_ca_of_one_role_does_not_cut_it_off() {
        let (old, other) = (enforced(of_new_ca()), of_new_ca());
        let mixed = Keyring::new(|role| if role == MemberRole::Edge { &other } else { &old }.keyring.of(role).clone());
        let mixed = bundles(mixed.also_trusting(other.keyring.of(MemberRole::Edge)));
        assert_compatible(&steps(Some(&old), Some(&mixed), true));
        let all = steps(Some(&enforced(mixed)), Some(&old), true);
        assert_compatible(&all);
        assert_eq!(all.last().unwrap().keyring, old.keyring);
    }

    #[test]
    fn roles_are_required_only_while_every_node_presents_one() {
        let [ours, foreign] = [(); 2].map(|()| Authority::generate(START).unwrap());
        let roles = wanted(&ours, 60 * MINUTE);
        assert!(enforced(roles.clone()).policy.require_roles, "a new cluster needs no steps");
        for shared in [shared(&ours), shared(&foreign)] {
            for (from, to) in [(&shared, &roles), (&roles, &shared)] {
                let from = enforced(from.clone());
                let all = steps(Some(&from), Some(to), true);
                assert_compatible(&all);
                let last = all.last().unwrap();
                assert_eq!((&last.keyring, last.policy.require_roles), (&to.keyring, *to == roles));
                let unconfirmed = steps(Some(&from), Some(to), false);
                assert!(!unconfirmed.last().unwrap().policy.require_roles);
                assert_compatible(&[from, unconfirmed.last().unwrap().clone()]);
            }
        }
    }

    #[test]
    fn only_a_shared_certificate_is_taken_over_for_all_roles() {
        let authority = Authority::generate(START).unwrap();
        let (shared, roles) = (enforced(shared(&authority)), enforced(wanted(&authority, MINUTE)));
        assert_eq!(Bundles::of_shared(shared.of(MemberRole::Active)), Some(shared));
        assert_eq!(Bundles::of_shared(roles.of(MemberRole::Active)), None);
        assert_eq!(Bundles::from_files(&roles.to_files().unwrap()).unwrap(), roles);
    }

    #[test]
    fn a_renewal_and_the_replacement_of_an_expired_certificate_wait_for_no_node() {
        let authority = Authority::generate(START).unwrap();
        for (lifetime, new) in [(60 * MINUTE, wanted(&authority, 60 * MINUTE)), (MINUTE, of_new_ca())] {
            let all = steps(Some(&enforced(wanted(&authority, lifetime))), Some(&new), false);
            assert_eq!(all[1].keyring, new.keyring);
        }
    }
}
