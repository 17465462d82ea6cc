//! Which segments the schedule sweeps, and when.

use thermocline_engine::{Attributes, KeyRange, RecordType, WriteObserver};
use thermocline_shard::ShardId;
use thermocline_structures::elements_start;

use super::passes::Passes;
use super::schedule::Schedule;
use super::segment::{MAX_DELAY_MS, NEVER, SWEEP_WEIGHT, Segment};

const ALL: KeyRange = KeyRange::all();

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange::new(start, end).unwrap()
}

const fn expiring(expires_at_ms: u64) -> Attributes {
    Attributes { expires_at_ms, ..Attributes::NONE }
}

/// Three full segments without expiries, which start at "", "g" and "p".
fn swept() -> Schedule {
    let schedule = Schedule::new();
    for unread in [Some("g"), Some("p"), None] {
        let claimed = schedule.claim(&ALL, 0).unwrap();
        schedule.finish(&ALL, claimed.start(), unread.map(str::as_bytes), Segment::of(SWEEP_WEIGHT, Vec::new()));
    }
    schedule
}

#[test]
fn records_that_never_expire_are_read_once() {
    let schedule = swept();
    schedule.written(b"h", Attributes::NONE);
    assert_eq!(schedule.claim(&ALL, NEVER - 1), None);
}

#[test]
fn much_garbage_is_swept_at_once_and_little_within_a_day() {
    let schedule = swept();
    schedule.written(b"a", expiring(5000));
    (0..SWEEP_WEIGHT).for_each(|_| schedule.written(b"h", expiring(5000)));
    assert_eq!(schedule.claim(&ALL, 4999), None);
    assert_eq!(schedule.claim(&ALL, 6000), Some(range("g", "p")));
    assert_eq!(schedule.claim(&ALL, MAX_DELAY_MS), None);
    assert_eq!(schedule.claim(&ALL, 5000 + MAX_DELAY_MS), Some(range("", "g")));
    assert_eq!(Segment::of(SWEEP_WEIGHT, vec![(9000, SWEEP_WEIGHT - 1), (1, 1)]).due_ms(), 10_000);
}

#[test]
fn a_write_during_a_sweep_and_the_keys_of_other_shards_stay_due() {
    let (schedule, shard) = (Schedule::new(), range("c", "f"));
    assert_eq!(schedule.claim(&shard, 0), Some(shard.clone()));
    schedule.written(b"d", expiring(5000));
    schedule.finish(&shard, b"c", None, Segment::of(0, Vec::new()));
    assert_eq!([0, 0, 0].map(|now| schedule.claim(&ALL, now)), [Some(range("", "c")), Some(range("f", "")), None]);
    assert_eq!(schedule.claim(&ALL, 6000), Some(shard));
}

#[test]
fn an_overwritten_collection_and_an_installed_range_are_due_at_once() {
    let schedule = swept();
    schedule.watch(b"h");
    schedule.written(b"a", Attributes::NONE);
    schedule.written(b"h", Attributes::NONE);
    schedule.replaced(&range("x", "y"));
    assert_eq!([0, 0, 0].map(|now| schedule.claim(&ALL, now)), [Some(range("g", "p")), Some(range("p", "")), None]);
}

#[test]
fn a_sweep_marker_makes_its_collection_due_at_once() {
    let (schedule, element) = (swept(), Attributes { record_type: RecordType::Element, ..Attributes::NONE });
    schedule.written(&[&elements_start(b"a")[..], &[0; 9]].concat(), element);
    schedule.written(&[&elements_start(b"h")[..], &[0; 8]].concat(), element);
    assert_eq!([0, 0].map(|now| schedule.claim(&ALL, now)), [Some(range("g", "p")), None]);
}

#[test]
fn an_expedited_segment_is_due_at_its_first_expiry() {
    let schedule = swept();
    schedule.written(b"h", expiring(5000));
    for deadline in [5000, 9000] {
        assert_eq!([deadline - 1, deadline].map(|now| schedule.has_expired(&ALL, now)), [false, true]);
        assert_eq!(schedule.claim(&ALL, deadline), None);
        schedule.expedite(&ALL);
        assert_eq!([deadline; 2].map(|now| schedule.claim(&ALL, now)), [Some(range("g", "p")), None]);
        schedule.finish(&ALL, b"g", None, Segment::of(SWEEP_WEIGHT, vec![(9000, 1)]));
    }
}

#[test]
fn only_a_sweep_that_gains_much_is_urgent() {
    let schedule = swept();
    schedule.written(b"a", expiring(5000));
    schedule.replaced(&range("x", "y"));
    assert!(!schedule.is_urgent(&ALL, NEVER - 1));
    (0..SWEEP_WEIGHT).for_each(|_| schedule.written(b"h", expiring(5000)));
    assert_eq!([4999, 6000].map(|now| schedule.is_urgent(&ALL, now)), [false, true]);
    let urgent_ms = |garbage| Segment::of(SWEEP_WEIGHT, vec![(9000, garbage)]).urgent_ms();
    assert_eq!([1, SWEEP_WEIGHT].map(urgent_ms), [NEVER, 10_000]);
}

#[test]
fn after_a_restart_a_shard_with_new_expiries_does_not_wait_for_the_others_to_be_read() {
    const SEGMENTS: u8 = 4;
    let (schedule, mut passes) = (Schedule::new(), Passes::default());
    let shards: Vec<_> =
        (0..512).map(|id| (ShardId(id), range(&format!("{id:03}"), &format!("{:03}", id + 1)))).collect();
    schedule.written(b"500x", expiring(5000));
    shards.iter().for_each(|(_, shard)| schedule.split_at_bounds(shard));
    schedule.written(b"500y", expiring(5000));

    let mut swept = Vec::new();
    while swept.is_empty() || !passes.is_empty() {
        for (id, shard) in &shards {
            let Some(rest) = passes.resume(*id, shard, schedule.is_urgent(shard, 6000)) else { continue };
            let unread = schedule.claim(&rest, 6000).and_then(|claimed| {
                let next = claimed.start().get(3).map_or(1, |segment| segment + 1);
                let unread = (next < SEGMENTS).then(|| [shard.start(), &[next]].concat());
                schedule.finish(shard, claimed.start(), unread.as_deref(), Segment::of(SWEEP_WEIGHT, Vec::new()));
                swept.push(id.0);
                unread
            });
            passes.advance(*id, unread.map(|key| shard.from_key(&key)));
        }
    }
    assert_eq!(swept[..9], [0, 500, 0, 500, 0, 500, 0, 1, 500]);
    assert_eq!(swept.len(), shards.len() * usize::from(SEGMENTS));
}
