#![allow(clippy::unwrap_used)]
use super::*;

const BOUNDS: LogBounds = LogBounds {
    step_bytes: 100,
    step_entries: 50,
    lag_bytes: 200,
    kept_bytes: 1000,
    patience: Duration::from_secs(3),
    stuck: Duration::from_secs(30),
};
const TWO: ReplicaId = ReplicaId(2);
const WITNESS: ReplicaId = ReplicaId(3);

/// A log of entries of 10 bytes up to 1000.
fn behind(index: u64) -> u64 {
    1000_u64.saturating_sub(index) * 10
}

fn log(released: u64) -> LogFacts {
    LogFacts { released, applied: 1000, bytes: behind(released) }
}

/// A voter that takes entries.
fn alive(replica: ReplicaId, matched: u64) -> Follower {
    Follower {
        replica,
        votes: true,
        awaited: true,
        copied: false,
        matched: Some(matched),
        lacks_bytes: behind(matched),
        stalled: Duration::ZERO,
        neglected: Duration::ZERO,
        silent: Duration::ZERO,
        slowed: Duration::ZERO,
    }
}

fn dead(replica: ReplicaId, matched: u64) -> Follower {
    let long = Duration::from_secs(10);
    Follower { stalled: long, silent: long, ..alive(replica, matched) }
}

fn decided(released: u64, followers: &[Follower]) -> LogDecision {
    decide(&BOUNDS, log(released), followers, behind)
}

fn released(released: u64, followers: &[Follower]) -> Option<(u64, Vec<ReplicaId>)> {
    decided(released, followers).release.map(|release| (release.upto, release.lacking))
}

#[test]
fn what_everybody_has_is_let_go_and_nothing_that_a_live_replica_lacks() {
    assert_eq!(released(900, &[alive(TWO, 1000), alive(WITNESS, 990)]), Some((990, vec![])));
    assert_eq!(released(900, &[alive(TWO, 950), alive(WITNESS, 1000)]), Some((950, vec![])));
    assert_eq!(released(900, &[alive(TWO, 900), alive(WITNESS, 1000)]), None);
}

#[test]
fn little_is_not_let_go_by_itself() {
    assert_eq!(released(992, &[alive(TWO, 1000), alive(WITNESS, 1000)]), None);
    let small = |index: u64| 1000_u64.saturating_sub(index);
    let facts = LogFacts { bytes: small(940), ..log(940) };
    let decision = decide(&BOUNDS, facts, &[alive(TWO, 1000), alive(WITNESS, 1000)], small);
    assert_eq!(decision.release.unwrap().upto, 1000, "few bytes, but many entries");
}

#[test]
fn the_log_waits_for_a_dead_replica_up_to_its_bound_and_then_marks_it() {
    assert_eq!(released(900, &[dead(TWO, 905), alive(WITNESS, 1000)]), None);
    assert_eq!(released(850, &[dead(TWO, 905), alive(WITNESS, 1000)]), Some((905, vec![])), "it has so much");
    assert_eq!(released(890, &[dead(TWO, 895), alive(WITNESS, 990)]), Some((990, vec![TWO])));
}

#[test]
fn one_that_was_marked_holds_nothing_until_it_answers_and_then_what_comes_behind_its_snapshot() {
    assert_eq!(released(950, &[dead(TWO, 895), alive(WITNESS, 1000)]), Some((1000, vec![TWO])));
    assert_eq!(released(950, &[alive(TWO, 895), alive(WITNESS, 1000)]), None);
    let copying = Follower { stalled: Duration::from_secs(60), ..alive(TWO, 895) };
    assert_eq!(released(950, &[copying, alive(WITNESS, 1000)]), None, "a snapshot takes its time");
    assert_eq!(
        released(890, &[Follower { matched: Some(10), ..copying }, alive(WITNESS, 1000)]),
        Some((1000, vec![TWO]))
    );
}

#[test]
fn nothing_is_let_go_while_it_is_not_known_what_a_replica_has() {
    let unknown = Follower { matched: None, lacks_bytes: behind(0), ..alive(TWO, 0) };
    assert_eq!(released(500, &[unknown, alive(WITNESS, 1000)]), None);
    let long = Follower { stalled: Duration::from_secs(60), ..unknown };
    assert_eq!(released(910, &[long, alive(WITNESS, 1000)]), None);
    assert_eq!(released(500, &[long, alive(WITNESS, 1000)]), Some((1000, vec![TWO])));
}

#[test]
fn one_that_answers_but_takes_nothing_for_long_is_given_a_snapshot() {
    let stuck = |seconds| {
        let long = Duration::from_secs(seconds);
        Follower { stalled: long, neglected: long, ..alive(TWO, 995) }
    };
    assert_eq!(released(990, &[stuck(29), alive(WITNESS, 1000)]), None);
    assert_eq!(released(990, &[stuck(31), alive(WITNESS, 1000)]), Some((1000, vec![TWO])));
    assert!(decided(990, &[stuck(31), alive(WITNESS, 1000)]).lets_go, "the log may not agree on anything without it");
    assert!(!decided(990, &[stuck(29), alive(WITNESS, 1000)]).lets_go);
    // Its leader began later, and so does not know what it has.
    let unknown = |seconds| Follower { matched: None, lacks_bytes: behind(0), ..stuck(seconds) };
    assert!(decided(990, &[unknown(31), alive(WITNESS, 1000)]).lets_go);
    let copying = Follower { neglected: Duration::ZERO, ..unknown(31) };
    assert!(!decided(990, &[copying, alive(WITNESS, 1000)]).lets_go, "it is being sent one");
    let never_heard = Follower { matched: None, ..dead(WITNESS, 0) };
    assert!(
        decided(990, &[unknown(31), never_heard]).lets_go,
        "another one that is dead does not keep it from its snapshot"
    );
}

#[test]
fn the_leader_slows_for_a_voter_that_takes_entries_too_slowly_and_for_no_other() {
    let slow = |follower: Follower| decided(100, &[follower, alive(WITNESS, 1000)]).rate == Some(0);
    assert!(slow(alive(TWO, 979)));
    assert!(!slow(alive(TWO, 981)), "it lacks little");
    assert!(!slow(dead(TWO, 500)), "a dead one never stops writes");
    assert!(!slow(Follower { votes: false, awaited: false, ..alive(TWO, 500) }), "a reader waits for itself");
    assert!(!slow(alive(TWO, 50)), "it is sent a snapshot");
    assert!(!slow(Follower { matched: None, ..alive(TWO, 0) }));
}

#[test]
fn a_voter_that_advances_is_waited_for_even_over_the_bound_and_a_learner_is_not() {
    let far = alive(TWO, 890);
    assert_eq!(released(880, &[far, alive(WITNESS, 1000)]), Some((890, vec![])));
    let learner = Follower { votes: false, awaited: false, ..far };
    assert_eq!(released(880, &[learner, alive(WITNESS, 1000)]), Some((1000, vec![TWO])));
}

#[test]
fn writes_wait_at_the_bound_for_a_second_copy_that_runs_but_not_for_a_dead_one() {
    let decision = |follower, is_slow| {
        let followers =
            [(follower, Standing { is_second_copy: true, is_slow }), (alive(WITNESS, 1000), Standing::default())];
        decide_with(&BOUNDS, log(890), &followers, behind)
    };
    let waits = LogDecision { rate: Some(0), ..LogDecision::default() };
    assert_eq!(decision(Follower { silent: Duration::ZERO, ..dead(TWO, 890) }, false), waits);
    assert_eq!(decision(dead(TWO, 890), true), waits, "it is in a long sync");
    assert_eq!(decision(dead(TWO, 900), true).rate, None, "the log still has room");
    assert_eq!(decision(dead(TWO, 890), false).release.unwrap().lacking, [TWO]);
}

#[test]
fn writes_do_not_wait_for_a_slow_voter_that_is_not_the_second_copy() {
    let slow = (alive(WITNESS, 890), Standing { is_slow: true, is_second_copy: false });
    let decision = decide_with(&BOUNDS, log(890), &[(alive(TWO, 1000), Standing::default()), slow], behind);
    assert_eq!((decision.rate, decision.release.unwrap().lacking), (None, vec![WITNESS]));
}

/// One that a job gives a copy, by a snapshot of the 500th entry.
fn filled(lacks_bytes: u64) -> Follower {
    Follower { votes: false, copied: true, lacks_bytes, ..alive(TWO, 500) }
}

#[test]
fn of_the_log_only_what_comes_behind_a_snapshot_is_kept_for_whoever_is_sent_it() {
    assert_eq!(released(400, &[filled(10), alive(WITNESS, 1000)]), Some((500, vec![])));
    let dead_for_long = Follower { lacks_bytes: 1001, ..dead(WITNESS, 450) };
    assert_eq!(released(400, &[filled(10), dead_for_long]), Some((500, vec![WITNESS])), "the copy is still of use");
}

#[test]
fn writes_slow_down_for_a_copy_once_half_of_the_logs_room_is_taken_but_not_for_one_that_is_away_or_not_awaited() {
    let large = LogBounds { kept_bytes: 1_000_000, ..BOUNDS };
    let rate = |follower| decide(&large, log(400), &[follower, alive(WITNESS, 1000)], behind).rate;
    assert_eq!(rate(filled(500_000)), None);
    assert_eq!(rate(filled(500_001)), Some(499_999 / LASTS));
    assert_eq!(rate(filled(1_000_001)), Some(0));
    let catches_up = Follower { copied: false, ..filled(500_001) };
    assert_eq!(rate(catches_up), Some(499_999 / LASTS), "it has its copy and gets what came since");
    assert_eq!(rate(Follower { lacks_bytes: large.lag_bytes, ..catches_up }), None);
    for other in [
        Follower { silent: large.patience, ..filled(500_001) },
        Follower { stalled: large.patience, ..catches_up },
        Follower { slowed: FILLS, ..filled(500_001) },
        Follower { awaited: false, ..filled(500_001) },
    ] {
        assert_eq!(rate(other), None, "{other:?}");
    }
    let away = Follower { silent: large.patience, ..filled(1_000_001) };
    let decision = decide(&large, log(400), &[away, alive(WITNESS, 1000)], behind);
    assert_eq!(decision.release.unwrap().lacking, [TWO], "the log goes on without it");
}

/// Gives a replica a copy that takes so long, or never ends, of a shard that is written without a pause. Returns whether it was of
/// use, and for how long writes were slowed down.
fn copy(takes: Option<Duration>, written_in_a_second: u64) -> (bool, Duration) {
    const TICK: Duration = Duration::from_millis(200);
    let bounds = LogBounds::default();
    let in_a_tick = |in_a_second: u64| in_a_second / 5;
    // Entries of one byte each.
    let (mut last, mut released, mut matched) = (0, 0, 0);
    let (mut passed, mut slowed) = (Duration::ZERO, Duration::ZERO);
    loop {
        let copied = takes.is_none_or(|takes| passed < takes);
        let follower = Follower { copied, matched: Some(matched), slowed, ..filled(last - matched) };
        let facts = LogFacts { released, applied: last, bytes: last - released };
        let decision = decide(&bounds, facts, &[follower], |index| last - index);
        released = decision.release.map_or(released, |release| release.upto);
        if released > matched {
            return (false, slowed);
        }
        if decision.rate.is_some() {
            slowed += TICK;
        }
        last += in_a_tick(decision.rate.unwrap_or(u64::MAX).min(written_in_a_second));
        assert!(last - released <= bounds.kept_bytes + in_a_tick(written_in_a_second), "the log has no bound");
        if !copied {
            // It takes twice what is written.
            matched = last.min(matched + in_a_tick(written_in_a_second * 2));
            if matched == last {
                return (true, slowed);
            }
        }
        passed += TICK;
    }
}

#[test]
fn a_copy_of_a_shard_is_of_use_however_much_is_written_meanwhile() {
    for seconds in [10, 80, 300] {
        for mebibytes in [1, 20, 200] {
            let (is_of_use, _) = copy(Some(Duration::from_secs(seconds)), mebibytes << 20);
            assert!(is_of_use, "the log went on without a copy of {seconds} s at {mebibytes} MiB/s");
        }
    }
    assert_eq!(copy(Some(Duration::from_secs(10)), 1 << 20), (true, Duration::ZERO), "there was room for all of it");
    let long = FILLS + Duration::from_secs(120);
    assert!(copy(Some(long), 1 << 20).0, "writes were slowed down for a part of that time only");
}

#[test]
fn a_copy_that_never_ends_slows_writes_down_for_a_bounded_time() {
    let (is_of_use, slowed) = copy(None, 20 << 20);
    assert!(!is_of_use);
    assert!(slowed <= FILLS, "{slowed:?}");
}

#[test]
fn logs_that_share_little_space_get_what_the_others_leave_and_a_copy_gets_more() {
    let within = |bytes: u64, logs, taken: u64, is_copied| {
        let bounds =
            LogBounds::default().within(SharedRoom { bytes: bytes << 20, logs, taken: taken << 20 }, is_copied);
        [bounds.step_bytes, bounds.lag_bytes, bounds.kept_bytes].map(|bytes| bytes >> 20)
    };
    assert_eq!(within(64, 4, 4, false), [4, 30, 60]);
    assert_eq!(within(64, 4, 100, false), [4, 8, 16], "an equal share, whatever the others take");
    assert_eq!(within(64, 4, 100, true), [4, 64, 128]);
    let unlimited = SharedRoom { bytes: u64::MAX, logs: 1000, taken: 1 << 40 };
    assert_eq!(LogBounds::default().within(unlimited, false), LogBounds::default());
}

#[test]
fn a_follower_that_is_down_is_outrun_from_half_of_the_kept_log() {
    assert!(!is_outrun(&BOUNDS, log(900), &dead(TWO, 950)));
    assert!(is_outrun(&BOUNDS, log(900), &dead(TWO, 949)));
    assert!(is_outrun(&BOUNDS, log(990), &dead(TWO, 980)), "it lacks little, but that is purged");
    assert!(!is_outrun(&BOUNDS, log(900), &alive(TWO, 900)), "the leader waits for a live voter");
}

#[test]
fn many_logs_use_most_of_their_share_before_a_purge() {
    let step =
        |logs| LogBounds::default().within(SharedRoom { bytes: 64 << 20, logs, taken: 0 }, false).step_bytes >> 10;
    assert_eq!([8, 32, 128, 1024].map(step), [2048, 1024, 448, 256]);
}
