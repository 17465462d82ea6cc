//! Decides which blocks carry a tick, and so prune.
//!
//! A leader proposes one only while all four validators offer one. A vote depends on the voter's own offer alone, so a validator that
//! tells its peers different things can pause pruning, but cannot make an honest leader's block fail.

use std::time::Duration;

use thermocline_proto::authority::v1::{Attestation, Tick, ValidatorPhase};

use crate::Validator;

/// The spread of the offered times. A vote allows twice as much, because offers and proposals take time to arrive.
const MAX_SKEW_MS: u64 = 5000;
/// An export pauses pruning for so long after each page.
const EXPORT_HEARTBEATS: u32 = 120;

/// Whether all validators offer the same retention at about the same time.
pub(crate) fn is_unanimous(attestations: &[Attestation]) -> bool {
    let ticks = || attestations.iter().map(|one| one.tick);
    ticks().all(|a| ticks().all(|b| a.zip(b).is_some_and(|(a, b)| agree(a, b, MAX_SKEW_MS))))
}

const fn agree(a: Tick, b: Tick, skew_ms: u64) -> bool {
    a.retention_ms == b.retention_ms && a.now_ms.abs_diff(b.now_ms) <= skew_ms
}

impl Validator {
    /// `None` while pruning would break an export, its own state transfer, or a peer of an older version.
    pub(crate) fn offered_tick(&self) -> Option<Tick> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let retention_ms = millis(self.options.retention?);
        let pause = self.options.heartbeat * EXPORT_HEARTBEATS;
        let is_exporting = self.last_exported.lock().is_some_and(|time| time.elapsed() < pause);
        let is_upgraded = self.evidence.borrow().is_upgraded();
        (is_upgraded && !is_exporting && self.phase() == ValidatorPhase::Active)
            .then(|| Tick { now_ms: millis((self.options.wall_clock)()), retention_ms })
    }

    pub(crate) fn proposed_tick(&self) -> Option<Tick> {
        self.offered_tick().filter(|_| self.evidence.borrow().all_offer_ticks)
    }

    pub(crate) fn accepts_tick(&self, tick: Tick) -> bool {
        self.offered_tick().is_some_and(|own| agree(own, tick, 2 * MAX_SKEW_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_validator_with_no_offer_another_setting_or_another_time_pauses_pruning() {
        let tick = |now_ms, retention_ms| Some(Tick { now_ms, retention_ms });
        let prunes = |last| {
            is_unanimous(
                &[tick(0, 9), tick(0, 9), tick(0, 9), last].map(|tick| Attestation { tick, ..Default::default() }),
            )
        };
        assert!(prunes(tick(MAX_SKEW_MS, 9)));
        assert_eq!([None, tick(0, 8), tick(MAX_SKEW_MS + 1, 9)].map(prunes), [false; 3]);
    }
}
