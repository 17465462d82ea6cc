//! The part of a point read that runs on the caller's task.
//!
//! The row cache is always asked. A cache-only RocksDB lookup saves a hand-off if it succeeds, and doubles the lookup if it fails, so
//! it is skipped while most fail.

use std::cell::RefCell;

use thermocline_engine::{EngineError, Probe, Record};

use super::{Reader, note_cold, probe};
use crate::Result;

const MAX_CREDIT: u8 = 32;
/// A failed lookup costs one credit, so lookups go on while a third succeed.
const SUCCESS_CREDIT: u8 = 2;
/// The misses between two lookups without credit.
const SKIPS: u8 = 63;

thread_local! {
    /// One for each thread, so that cores share no counter.
    static PREDICTOR: RefCell<Predictor> = const { RefCell::new(Predictor::new()) };
}

/// Predicts whether a cache-only lookup pays.
struct Predictor {
    credit: u8,
    skips: u8,
}

impl Predictor {
    const fn new() -> Self {
        Self { credit: MAX_CREDIT, skips: 0 }
    }

    fn observe(&mut self, has_paid: bool) {
        self.credit =
            if has_paid { MAX_CREDIT.min(self.credit + SUCCESS_CREDIT) } else { self.credit.saturating_sub(1) };
        self.skips = if self.credit == 0 { SKIPS } else { 0 };
    }

    const fn take_skip(&mut self) -> bool {
        let skips = self.skips;
        self.skips = skips.saturating_sub(1);
        skips > 0
    }
}

impl Reader {
    /// The first half of [`get`](Self::get): the record, or else the tier to [`fetch`](Self::fetch) it from.
    pub(crate) fn get_in_place(&self, key: &[u8], heats: bool) -> Result<Probe<Option<Record>>> {
        Ok(self.probe_in_place(key, heats)?)
    }

    pub(super) fn probe_in_place(&self, key: &[u8], heats: bool) -> Result<Probe<Option<Record>>, EngineError> {
        if let Some(record) = self.engine.probe_row_cache(key, heats) {
            note_cold(Some(&record));
            return Ok(Probe::Ready(Some(record)));
        }
        // A record in memory must not queue for a device that is slow, saturated or hung.
        if PREDICTOR.with_borrow_mut(Predictor::take_skip) && self.pool.speed(0).is_quick() && self.pool.has_room(0) {
            return Ok(Probe::Needs(0));
        }
        let probed = probe(&self.engine, key, 0, heats)?;
        let has_paid = !matches!(probed, Probe::Needs(tier) if self.suits_run(tier));
        PREDICTOR.with_borrow_mut(|predictor| predictor.observe(has_paid));
        Ok(probed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_stop_while_they_fail_and_resume_when_they_succeed() {
        let mut predictor = Predictor::new();
        let mut lookups = |one_success_in: u32| {
            let mut count = 0_u32;
            for _ in 0..10_000 {
                if !predictor.take_skip() {
                    count += 1;
                    predictor.observe(count.is_multiple_of(one_success_in));
                }
            }
            count
        };
        assert!(lookups(10) < 300);
        assert!(lookups(2) > 9800);
    }
}
