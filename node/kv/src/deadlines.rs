//! Protects the expiries of a write while clocks disagree. Pure.
//!
//! Apply counts a TTL from the shard's clock, and turns a put into a delete if its deadline has passed by that clock. Both lose the
//! record if the clock is wrong. The leader therefore fixes the deadline of a TTL itself while it is in doubt, and refuses a
//! deadline that only a clock in the future has passed.

use std::time::Duration;

use thermocline_proto::v1::{Expiry, RecordType};
use thermocline_shard::clock::Time;
use thermocline_shard::operation::{Change, Kind, Update};
use thermocline_structures::DeadlineRules;
use thermocline_structures::field_expiry::Deadlines;

use crate::{ErrorKind, Result};

/// The rules for a write to a shard with this clock. `None` if all clocks agree.
pub fn rules(time: Time, shard_clock_ms: u64) -> Option<DeadlineRules> {
    let applied_at_ms = shard_clock_ms.max(time.earliest_ms);
    let ttl_origin_ms = (time.latest_ms > applied_at_ms).then_some(time.latest_ms);
    let refused = time.is_before(applied_at_ms).then(|| {
        let reason = format!("{}, so the record would expire at once; {RESET_ADVICE}", ahead(time, applied_at_ms));
        (time.past_ms + 1..=applied_at_ms, reason)
    });
    (ttl_origin_ms.is_some() || refused.is_some()).then_some(DeadlineRules { ttl_origin_ms, refused })
}

/// The remedy for a shard whose clock is in the future.
pub const RESET_ADVICE: &str = "correct the nodes' clocks and run `thermoctl clocks reset`";

/// Says how far a shard's clock is in the future.
pub fn ahead(time: Time, shard_clock_ms: u64) -> String {
    let lead = Duration::from_secs(shard_clock_ms.saturating_sub(time.past_ms) / 1000);
    format!("the shard's clock is {} in the future", humantime::format_duration(lead))
}

/// The deadlines of the fields, if the change writes the head of a hash.
fn field_deadlines(change: &Change) -> Option<Deadlines> {
    Deadlines::of_head(change.value.as_ref().filter(|_| change.r#type() == RecordType::Collection)?)
}

/// Whether an operation gives a record or a hash's field an expiry.
pub(crate) fn sets_expiry(kind: &Kind) -> bool {
    let is_set = |expiry: Option<Expiry>| expiry.is_some_and(|expiry| expiry != Expiry::default());
    let any_in = |update: &Update| {
        update.changes.iter().any(|change| is_set(change.expiry) || field_deadlines(change).is_some())
    };
    match kind {
        Kind::Update(update) => any_in(update),
        Kind::Prepare(prepare) => prepare.update.as_ref().is_some_and(any_in),
        Kind::SetExpiry(set) => is_set(set.expiry),
        Kind::Program(program) => thermocline_structures::sets_expiry(&program.code),
        _ => false,
    }
}

/// Applies the rules to an operation.
pub(crate) fn enforce(rules: &DeadlineRules, kind: &mut Kind) -> Result<()> {
    let enforce_in = |update: &mut Update| {
        let mut puts = update.changes.iter_mut().filter(|change| change.value.is_some());
        puts.try_for_each(|put| {
            let mut bounds = field_deadlines(put).into_iter().flat_map(|all| [all.earliest_ms, all.latest_ms]);
            bounds.try_for_each(|at_ms| check(rules, at_ms))?;
            enforce_on(rules, &mut put.expiry)
        })
    };
    match kind {
        Kind::Update(update) => enforce_in(update),
        Kind::Prepare(prepare) => prepare.update.as_mut().map_or(Ok(()), enforce_in),
        Kind::SetExpiry(set) => enforce_on(rules, &mut set.expiry),
        Kind::Program(program) => {
            program.code = rules.apply(std::mem::take(&mut program.code));
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check(rules: &DeadlineRules, at_ms: u64) -> Result<()> {
    rules.refusal(at_ms).map_or(Ok(()), |reason| Err(ErrorKind::Precondition.error(reason)))
}

fn enforce_on(rules: &DeadlineRules, expiry: &mut Option<Expiry>) -> Result<()> {
    match (expiry.unwrap_or_default(), rules.ttl_origin_ms) {
        (Expiry { ttl_ms: 0, at_ms }, _) => return check(rules, at_ms),
        (Expiry { ttl_ms, .. }, Some(origin_ms)) => {
            *expiry = Some(Expiry { ttl_ms: 0, at_ms: origin_ms.saturating_add(ttl_ms) });
        }
        (_, None) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use thermocline_proto::replica::v1::SetExpiry;

    use super::*;

    const SETTLED: Time = Time { earliest_ms: 100_000, latest_ms: 100_000, past_ms: 100_000 };

    /// The expiry that is proposed, or `None` if the write is refused.
    fn proposed(time: Time, shard_clock_ms: u64, (ttl_ms, at_ms): (u64, u64)) -> Option<(u64, u64)> {
        let mut kind = Kind::SetExpiry(SetExpiry { key: "k".into(), expiry: Some(Expiry { ttl_ms, at_ms }) });
        rules(time, shard_clock_ms).map_or(Ok(()), |rules| enforce(&rules, &mut kind)).ok()?;
        let Kind::SetExpiry(SetExpiry { expiry: Some(expiry), .. }) = kind else { panic!("{kind:?}") };
        Some((expiry.ttl_ms, expiry.at_ms))
    }

    #[test]
    fn agreeing_clocks_need_no_rules() {
        assert_eq!([0, 100_000, 102_000].map(|shard_clock_ms| rules(SETTLED, shard_clock_ms)), [None, None, None]);
    }

    #[test]
    fn a_shard_in_the_future_refuses_only_the_deadlines_that_it_alone_has_passed() {
        for expiry in [(0, 0), (0, 100_000), (0, 900_001), (5, 0)] {
            assert_eq!(proposed(SETTLED, 900_000, expiry), Some(expiry));
        }
        assert_eq!([100_001, 900_000].map(|at_ms| proposed(SETTLED, 900_000, (0, at_ms))), [None, None]);
    }

    #[test]
    fn in_doubt_a_ttl_counts_from_the_latest_candidate() {
        let disputed = Time { latest_ms: 500_000, ..SETTLED };
        assert_eq!(proposed(disputed, 90_000, (5, 0)), Some((0, 500_005)));
        assert_eq!(proposed(disputed, 90_000, (0, 200_000)), Some((0, 200_000)));
        assert_eq!(proposed(Time { earliest_ms: 0, ..SETTLED }, 7, (5, 0)), Some((0, 100_005)));
    }
}
