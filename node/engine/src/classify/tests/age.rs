use super::*;
use crate::classify::ClassifierInput;
use crate::classify::age::{ColdRange, Plan, plan};

fn planned(policy: &ValidPolicy, cold_mib: u64, ranges: &[RangeInput], keys: &[KeyInput]) -> Plan {
    plan(&ClassifierInput { tiers: &tiers([MIB, 100 * MIB, cold_mib * MIB], [MIB, 0, 0]), policy, ranges, keys })
}

#[test]
fn a_cold_range_leaves_without_its_hot_keys_wherever_they_were_last_seen() {
    let keys = [key("c", 2, 5000.0, minutes(1)), key("b", 0, 5000.0, minutes(1)), key("d", 0, 1.0, hours(9))];
    let plan = planned(&policy(), 100, &[range("", "", 0, 10_001.0, Some(minutes(1)))], &keys);
    let keep = vec![b"b".to_vec(), b"c".to_vec()];
    assert_eq!(plan.demotions, [ColdRange { range: KeyRange::all(), from: 0, to: 2, keep, bytes: MIB - 1024 }]);
}

#[test]
fn the_budget_and_the_room_below_go_to_the_coldest_range() {
    let ranges = [range("", "m", 0, 10.0, Some(hours(60))), range("m", "", 0, 0.0, None)];
    let paced = planned(&ValidPolicy { bytes_per_second: Some(1), ..policy() }, 100, &ranges, &[]);
    let full = planned(&policy(), 1, &ranges, &[]);
    assert_eq!(paced.demotions.iter().map(|cold| cold.range.start()).collect::<Vec<_>>(), [b"m"]);
    assert_eq!(full.demotions, paced.demotions);
    assert_eq!((paced.stuck.len(), full.stuck.len()), (0, 1));
}

#[test]
fn an_even_load_demotes_nothing_by_age_even_from_a_full_tier() {
    let plan = planned(&policy(), 100, &[range("", "", 0, 1000.0, Some(minutes(1)))], &[]);
    assert!(plan.frozen && plan.demotions.is_empty(), "{plan:?}");
}
