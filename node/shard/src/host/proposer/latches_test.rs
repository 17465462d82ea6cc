use proptest::prelude::*;

use super::Mode::{Alone, Grouped, Shared};
use super::*;

type Request = (u64, Claim);

impl Claimant for Request {
    fn claim(&self) -> &Claim {
        &self.1
    }

    fn ticket(&self) -> u64 {
        self.0
    }
}

/// Each letter is a key.
fn keys(letters: &str, mode: Mode) -> Claim {
    Claim::Keys(letters.bytes().map(|letter| vec![letter].into()).collect(), mode)
}

fn range() -> Claim {
    Claim::Range(KeyRange::new("a", "c").unwrap())
}

fn queued(claims: impl IntoIterator<Item = Claim>) -> Latches<Request> {
    let mut latches = Latches::new();
    (0..).zip(claims).for_each(|request| latches.enqueue(request));
    latches
}

fn holders(granted: Granted<Request>) -> Vec<Vec<Request>> {
    granted.shared.into_iter().map(|request| vec![request]).chain(granted.groups).collect()
}

/// Grants and releases. Returns the tickets by group.
fn round(latches: &mut Latches<Request>, readiness: impl Fn(u64) -> Readiness) -> Vec<Vec<u64>> {
    let groups = holders(latches.grant(|request| readiness(request.0)));
    groups.iter().flatten().for_each(|request| latches.release(&request.1));
    groups.iter().map(|group| group.iter().map(|request| request.0).collect()).collect()
}

const READY: fn(u64) -> Readiness = |_| Readiness::Ready;

#[test]
fn blind_writes_share_a_latch_and_do_not_overtake_an_exclusive_waiter() {
    let mut latches = queued([keys("a", Shared), range(), keys("a", Alone), keys("a", Shared), keys("b", Shared)]);
    assert_eq!(round(&mut latches, READY), [[0], [1], [4]]);
    assert_eq!(round(&mut latches, READY), [[2]]);
    assert_eq!(round(&mut latches, READY), [[3]]);
}

#[test]
fn requests_form_one_group_only_if_common_keys_connect_them() {
    let claims = [("a", Grouped), ("b", Grouped), ("z", Grouped), ("ac", Shared), ("c", Shared), ("ab", Grouped)];
    let mut latches = queued(claims.map(|(letters, mode)| keys(letters, mode)));
    assert_eq!(round(&mut latches, READY), [vec![4], vec![2], vec![0, 1, 3, 5]]);
}

#[test]
fn a_request_behind_a_lock_keeps_its_place_and_only_the_owner_of_the_lock_passes_it() {
    let mut latches = queued([keys("ab", Grouped), keys("b", Shared), keys("a", Alone)]);
    let readiness = [Readiness::Blocked, Readiness::Ready, Readiness::Overtakes];
    assert_eq!(round(&mut latches, |ticket| readiness[ticket as usize]), [[2]]);
    latches.recheck();
    assert_eq!(round(&mut latches, READY), [[0, 1]]);
}

fn conflict(one: &Claim, other: &Claim) -> bool {
    let has = |claim: &Claim, key: &Bytes| match claim {
        Claim::Keys(keys, _) => keys.contains(key),
        Claim::Range(range) => range.contains(key),
    };
    [(one, other), (other, one)].into_iter().any(|(one, other)| match one {
        Claim::Keys(keys, Grouped | Alone) => keys.iter().any(|key| has(other, key)),
        _ => false,
    })
}

proptest! {
    #[test]
    fn conflicting_requests_hold_latches_only_in_one_group_and_all_get_them_in_order(
        steps in prop::collection::vec(("[a-e]{1,3}", 0..4_usize, 0..8_usize), 1..60),
    ) {
        let (mut latches, mut held) = (Latches::new(), Vec::<Vec<Request>>::new());
        let mut steps = (0..).zip(steps);
        loop {
            let released = match steps.next() {
                Some((ticket, (letters, mode, released))) => {
                    let claim = [Shared, Grouped, Alone].get(mode).map_or_else(range, |mode| keys(&letters, *mode));
                    latches.enqueue((ticket, claim));
                    released
                }
                None if held.is_empty() => break,
                None => 0,
            };
            if released < held.len() {
                held.remove(released).iter().for_each(|request| latches.release(&request.1));
            }
            for group in holders(latches.grant(|_| Readiness::Ready)) {
                prop_assert!(group.is_sorted_by_key(|request| request.0));
                for (ticket, claim) in &group {
                    let earlier = latches.waiting.iter().filter(|waiter| waiter.0 < *ticket);
                    prop_assert!(!held.iter().flatten().chain(earlier).any(|other| conflict(claim, &other.1)));
                }
                held.push(group);
            }
        }
        prop_assert_eq!((latches.waiting(), latches.held.keys.len(), latches.held.ranges.len()), (0, 0, 0));
    }
}
