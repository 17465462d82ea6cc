use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The leader holds writes while the member lacks more entries.
const LAG_LIMIT: u64 = 1000;

#[derive(Default)]
struct Member {
    health: MemberHealth,
    sample: Sample,
}

impl Member {
    /// The fault after so many seconds at these rates, in entries per second.
    fn run(&mut self, seconds: u64, offered: u64, replicated: u64) -> Option<FaultKind> {
        let sample = &mut self.sample;
        for _ in 0..seconds {
            (sample.elapsed, sample.was_throttled) = (SECOND, sample.applied - sample.matched > LAG_LIMIT);
            sample.applied += if sample.was_throttled { 0 } else { offered };
            sample.matched = sample.applied.min(sample.matched + replicated);
            self.health.observe(sample);
        }
        self.health.fault().map(|fault| fault.kind)
    }

    fn lasted(&self) -> u64 {
        self.health.fault().map_or(0, |fault| fault.lasted.as_secs())
    }
}

#[test]
fn a_member_that_is_a_little_slower_than_a_full_load_or_catches_up_is_never_slow() {
    for (backlog, replicated) in [(0, 80), (5000, 150)] {
        let mut member = Member::default();
        member.sample.applied = backlog;
        assert!((0..600).all(|_| member.run(1, 100, replicated).is_none()), "{backlog} {replicated}");
    }
}

#[test]
fn a_much_slower_member_stays_slow_while_writes_wait_for_it() {
    let mut member = Member::default();
    assert_eq!(member.run(9, 100, 25), None);
    assert_eq!(member.run(591, 100, 25), Some(FaultKind::Slow));
    assert!(member.lasted() > 590);
    assert_eq!(member.run(20, 100, 10_000), None);
}

#[test]
fn the_recovery_from_a_short_stall_does_not_prolong_the_fault() {
    let mut member = Member::default();
    member.run(13, 10, 0);
    assert_eq!((member.run(10, 10, 1000), member.lasted()), (Some(FaultKind::Slow), 12));
}

#[test]
fn a_snapshot_neither_makes_a_member_slow_nor_ends_its_fault() {
    let mut member = Member::default();
    for expected in [None, Some(FaultKind::Slow)] {
        member.sample.is_rebuilding = true;
        assert_eq!(member.run(100, 10, 0), expected);
        member.run(1, 10, 10_000);
        member.sample.is_rebuilding = false;
        member.run(20, 10, 1);
    }
    assert!(member.lasted() > 130);
}

#[test]
fn a_fault_lasts_across_its_causes_and_ends_with_the_last_one() {
    let mut member = Member::default();
    member.sample.silent = Duration::MAX;
    assert_eq!(member.run(9, 10, 0), None, "silence counts from the start of the term");
    assert_eq!(member.run(11, 10, 0), Some(FaultKind::Unreachable));
    (member.sample.silent, member.sample.unfit) = (Duration::ZERO, Some(Cause::DiskFailed));
    assert_eq!((member.run(5, 10, 0), member.lasted()), (Some(FaultKind::DiskFailed), 25));
    member.sample.unfit = Some(Cause::Clock);
    assert_eq!(member.run(1, 10, 50), None);
}
