//! Tier rules that change between the other operations. Reads in a loaded pin skip tiers, and must still find every record.

use rand::RngExt;
use thermocline_engine::*;

use super::run::{Records, Run, assert_same, within};
use super::{install, run_of_steps, runs, step};
use crate::support::names;

fn ranges() -> [KeyRange; 3] {
    [("", "k/020"), ("k/020", "k/050"), ("k/050", "")].map(|(start, end)| KeyRange::new(start, end).unwrap())
}

fn ruled_step<'a>(run: &mut Run, engine: &'a Engine, snapshots: &mut Vec<(Snapshot<'a>, Records)>) {
    // Rules overrule manual moves.
    run.restless = true;
    match run.random.random_range(0..40_u32) {
        0..=1 => set_rules(run, engine),
        2..=6 => {
            engine.place().unwrap();
            run.note(format!("placed: {:?}", engine.tier_rule_states()));
        }
        7 => squeeze(run, engine),
        8 => install(run, engine),
        9 => restore(run, engine),
        _ => step(run, engine, snapshots),
    }
    check(&engine.snapshot().unwrap(), &run.records);
    snapshots.iter().for_each(|(snapshot, expected)| check(snapshot, expected));
}

fn set_rules(run: &mut Run, engine: &Engine) {
    let mut rules = Vec::new();
    for range in ranges().into_iter().skip(run.random.random_range(0..6_usize).saturating_sub(2)) {
        let fastest = run.random.random_ratio(1, 4).then(|| run.tier().to_owned());
        rules.push(TierRule::new(format!("{range:?}"), vec![range], fastest, Some(run.tier().to_owned())));
    }
    run.note(format!("set {rules:?}"));
    engine.set_tier_rules(&rules).unwrap();
}

/// Lowers the watermarks of the faster tiers for one round, so that they evict and some pins yield.
fn squeeze(run: &mut Run, engine: &Engine) {
    let usual = || TierSettings { reserve_bytes: 64 << 10, ..TierSettings::of_size(1 << 30) };
    let (faster, low_watermark) = (&names(run.tiers)[..run.tiers - 1], run.random.random_range(1e-6..1e-4_f64));
    run.note(format!("evict down to {low_watermark}"));
    for tier in faster {
        let tight = TierSettings { low_watermark, high_watermark: 2.0 * low_watermark, ..usual() };
        engine.set_tier_settings(tier, tight).unwrap();
    }
    engine.reclassify().unwrap();
    faster.iter().for_each(|tier| engine.set_tier_settings(tier, usual()).unwrap());
}

fn restore(run: &mut Run, engine: &Engine) {
    let (key, value) = (run.key(), run.value());
    run.highest += 1;
    run.note(format!("restore {}", printable_key(&key)));
    engine.load(&[TieredRecord::new(key.clone().into(), value.clone().into(), 20, 0)], run.highest).unwrap();
    run.records.entry(key).or_insert((value, run.highest));
}

fn check(snapshot: &Snapshot<'_>, expected: &Records) {
    for range in ranges() {
        let scan = snapshot.scan(&range, ScanOptions::default()).map(|item| item.unwrap());
        let found: Records =
            scan.map(|(key, record)| (key.to_vec(), (record.value.to_vec(), record.version))).collect();
        assert_same(&found, &within(expected, &range));
    }
}

#[suite::long]
#[test]
fn changing_tier_rules_leave_what_a_map_in_memory_has() {
    for run in 0..runs() {
        let next = &mut |run: &mut Run| (run.tiers + run.random.random_range(0..3)).clamp(3, 5) - 1;
        run_of_steps(&format!("tier rules, run {run}"), 3, next, ruled_step);
    }
}
