//! Backpressure: writers wait when the fastest tier fills faster than it evicts, and are refused when it cannot evict.
//!
//! [`Backpressure`] holds the current verdict. Writers refresh it after every so many bytes, and the evictor after each look.
//! While replicas move off the node, [`relief`] turns stalls and refusals into bounded delays.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::Capacity;
use super::relief::{self, Pacer};
use crate::bucket::Bucket;
use crate::error::{EngineError, Result};
use crate::placement::{Occupancy, WritePace};
use crate::spread::SpreadCounter;

/// The verdict is refreshed when this part of the fastest tier was written, and at least every so many bytes.
const REFRESH_SHARE: u64 = 128;
const REFRESH_BYTES: u64 = 4 << 20;
/// A shorter delay is left as debt for a later write: a sleep is not that precise.
const SHORTEST_DELAY: Duration = Duration::from_millis(1);
/// The longest delay of one write. The next eviction may end at any moment, and the stall is what keeps the limit.
const LONGEST_DELAY: Duration = Duration::from_millis(100);
/// How often a stalled writer checks for room.
const POLL: Duration = Duration::from_millis(2);
/// A stalled writer is refused after this long: eviction fails, or a range operation keeps it out.
const LONGEST_STALL: Duration = Duration::from_secs(60);
/// A replica cannot refuse what is committed. It goes on after this long, and exceeds the limit by one batch.
const LONGEST_APPLY_STALL: Duration = Duration::from_secs(2);
/// At the hard limit, only batches under this size do. They include the cluster's own records.
const SMALL_BATCH_BYTES: u64 = 16 << 10;
/// Writers wait this long for a scan to release replaced files. Its owner may be one of them.
const LONGEST_AWAITED_SCAN: Duration = Duration::from_secs(5);
/// The duration of an eviction before one was measured, and the least that is assumed.
const SHORTEST_EVICTION: Duration = Duration::from_millis(50);
/// A flood counts as over when there was no sign of it for one eviction and this long.
const FLOOD_OUTLASTS: Duration = Duration::from_secs(1);
/// A store is reported as full for this long after it last was. Each flush frees a little, and the report should not flap.
const FULL_OUTLASTS: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Pace(WritePace),
    /// Relief is under way.
    Relieved {
        /// Bytes a second.
        rate: u64,
        /// The pace without relief; `None` for a refusal.
        usual: Option<WritePace>,
    },
    /// The fastest tier has reached its size, and nothing can leave it.
    Full {
        paused: bool,
    },
}

/// The state of the write throttle.
pub(crate) struct Backpressure {
    /// Without background moves nothing would end a stall: the caller then keeps the tiers' sizes.
    pub(crate) enforced: bool,
    /// Whether the verdict is anything but unlimited. Most writes read no more than this.
    limited: AtomicBool,
    verdict: Mutex<Verdict>,
    bytes_since_refresh: AtomicU64,
    refresh_bytes: AtomicU64,
    bucket: Bucket,
    /// A moving average.
    eviction: Mutex<Duration>,
    pinned: AtomicBool,
    is_at_hard_limit: AtomicBool,
    /// A sequence number, and its time on the monotonic clock. It advances while no snapshot is older.
    snapshot_mark: Mutex<(u64, Duration)>,
    /// The bytes that the running eviction takes from the fastest tier.
    leaving: AtomicU64,
    /// Until when the writes count as a flood, on the monotonic clock.
    flood_until: Mutex<Duration>,
    refused: AtomicU64,
    /// Until when the store is reported as full, and until when relief is expected, on the monotonic clock.
    full_until: Mutex<Duration>,
    relief_until: Mutex<Duration>,
    relief_pacer: Mutex<Pacer>,
    /// What the cluster's controller recommends for full tiers. Empty if it has not said.
    remedy: Mutex<Box<str>>,
    /// The bytes of keys and values that users have put.
    pub(crate) written: SpreadCounter,
}

impl Backpressure {
    pub(crate) fn new(enforced: bool) -> Self {
        Self {
            enforced,
            limited: AtomicBool::new(false),
            verdict: Mutex::new(Verdict::Pace(WritePace::Unlimited)),
            bytes_since_refresh: AtomicU64::new(0),
            refresh_bytes: AtomicU64::new(0),
            bucket: Bucket::default(),
            eviction: Mutex::new(SHORTEST_EVICTION),
            pinned: AtomicBool::new(false),
            is_at_hard_limit: AtomicBool::new(false),
            snapshot_mark: Mutex::default(),
            leaving: AtomicU64::new(0),
            flood_until: Mutex::default(),
            refused: AtomicU64::new(0),
            full_until: Mutex::default(),
            relief_until: Mutex::default(),
            relief_pacer: Mutex::default(),
            remedy: Mutex::default(),
            written: SpreadCounter::default(),
        }
    }

    fn verdict(&self) -> Verdict {
        if self.limited.load(Ordering::Relaxed) { *self.verdict.lock() } else { Verdict::Pace(WritePace::Unlimited) }
    }

    /// Whether writers are waiting for room, or would be.
    pub(crate) fn is_limiting(&self) -> bool {
        matches!(self.verdict(), Verdict::Pace(WritePace::Paced(_) | WritePace::Stalled) | Verdict::Relieved { .. })
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.verdict() == Verdict::Pace(WritePace::Stalled)
    }

    /// Whether writers are stalled, or would be without relief.
    pub(crate) fn is_at_limit(&self) -> bool {
        matches!(
            self.verdict(),
            Verdict::Pace(WritePace::Stalled) | Verdict::Relieved { usual: Some(WritePace::Stalled), .. }
        )
    }

    /// An eviction from the fastest tier took this long.
    pub(crate) fn evicted_in(&self, duration: Duration) {
        let mut eviction = self.eviction.lock();
        *eviction = ((*eviction * 3 + duration) / 4).max(SHORTEST_EVICTION);
    }

    /// Whether a snapshot keeps evicted records in the fastest tier.
    pub(crate) fn set_pinned(&self, pinned: bool) {
        self.pinned.store(pinned, Ordering::Relaxed);
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.load(Ordering::Relaxed)
    }

    pub(crate) fn set_leaving(&self, bytes: u64) {
        self.leaving.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn leaving(&self) -> u64 {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Writes arrive fast enough for eviction in large batches.
    pub(crate) fn note_flood(&self, now: Duration) {
        let eviction = *self.eviction.lock();
        *self.flood_until.lock() = now + FLOOD_OUTLASTS + eviction;
    }

    pub(crate) fn is_flooded(&self, now: Duration) -> bool {
        now < *self.flood_until.lock()
    }

    /// Takes effect with the next refresh.
    pub(crate) fn advise(&self, relief_until: Duration, remedy: &str) {
        *self.relief_until.lock() = relief_until;
        *self.remedy.lock() = remedy.into();
    }

    /// Writes that were refused because the store was full.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

impl Capacity {
    /// Judges the fastest tier as it is now.
    pub(crate) fn refresh_backpressure(&self) {
        let state = &self.backpressure;
        if !state.enforced {
            return;
        }
        // Locked throughout, so that an older measurement never replaces a newer one.
        let mut verdict = state.verdict.lock();
        let occupancy = self.occupancy(0);
        let on_device = Occupancy { used: occupancy.used + self.replaced_bytes(), ..occupancy };
        let pace = on_device.write_pace(*state.eviction.lock(), state.is_pinned());
        let paused = self.policy.load().paused;
        let usual = if pace == WritePace::Unlimited || (!paused && self.eviction_target(0).is_some()) {
            Some(pace)
        } else if occupancy.used >= self.storage.tiers[0].settings().size_bytes {
            // Some of it may be deleted or overwritten records.
            self.reclaim_soon();
            None
        } else {
            // Waiting would make no room.
            Some(WritePace::Unlimited)
        };
        let now = self.storage.environment.clock.monotonic();
        let is_at_hard_limit = usual == Some(WritePace::Stalled) && on_device.used >= on_device.hard_limit();
        state.is_at_hard_limit.store(is_at_hard_limit, Ordering::Relaxed);
        let is_relieved = !is_at_hard_limit && now < *state.relief_until.lock();
        let relief_rate = if is_relieved { self.relief_rate(usual, &occupancy, paused) } else { None };
        *verdict = match (relief_rate, usual) {
            (Some(rate), _) => Verdict::Relieved { rate, usual },
            (None, Some(pace)) => Verdict::Pace(pace),
            (None, None) => {
                *state.full_until.lock() = now + FULL_OUTLASTS;
                Verdict::Full { paused }
            }
        };
        state.limited.store(*verdict != Verdict::Pace(WritePace::Unlimited), Ordering::Relaxed);
        state.refresh_bytes.store((occupancy.capacity / REFRESH_SHARE).min(REFRESH_BYTES), Ordering::Relaxed);
    }

    /// The bytes of the fastest tier's replaced files that writers can expect to be freed soon.
    fn replaced_bytes(&self) -> u64 {
        let (database, now) = (&self.storage.database, self.storage.environment.clock.monotonic());
        let bytes = database.release_replaced_files(0);
        if bytes == 0 {
            return 0;
        }
        let mut mark = self.backpressure.snapshot_mark.lock();
        if !database.has_snapshot_from(mark.0) {
            *mark = (database.raw().latest_sequence_number(), now);
        }
        if now.saturating_sub(mark.1) < LONGEST_AWAITED_SCAN { bytes } else { 0 }
    }

    fn relief_rate(&self, usual: Option<WritePace>, fastest: &Occupancy, paused: bool) -> Option<u64> {
        let slower = (1..self.storage.tiers.len()).filter(|tier| !paused && self.storage.accepts_moves(*tier));
        let capacity = slower.map(|tier| self.occupancy(tier).room()).fold(fastest.capacity, u64::saturating_add);
        let ceiling = relief::ceiling(self.storage.tiers[0].settings().size_bytes);
        // A device under its reserve would refuse deletes too.
        let fits_device = self.storage.space.usable(0, ceiling, fastest.used) == ceiling;
        let overdraft = if fits_device { ceiling.saturating_sub(fastest.used) } else { 0 };
        relief::rate(usual, capacity.saturating_sub(fastest.used), overdraft)
    }

    pub(crate) fn note_put(&self, bytes: u64) {
        self.backpressure.written.add(bytes);
        self.note_inflow(bytes);
    }

    /// Counts bytes that enter the fastest tier.
    pub(crate) fn note_inflow(&self, bytes: u64) {
        let state = &self.backpressure;
        if state.enforced
            && state.bytes_since_refresh.fetch_add(bytes, Ordering::Relaxed) + bytes
                > state.refresh_bytes.load(Ordering::Relaxed)
            && state.bytes_since_refresh.swap(0, Ordering::Relaxed) > 0
        {
            self.refresh_backpressure();
        }
    }

    /// Charges a write to the throttle. Returns how long the writer is to wait.
    pub(crate) fn write_delay(&self, bytes: u64) -> Result<Duration> {
        let state = &self.backpressure;
        let delay = match state.verdict() {
            Verdict::Pace(WritePace::Unlimited) => return Ok(Duration::ZERO),
            Verdict::Pace(WritePace::Stalled) => POLL,
            Verdict::Pace(WritePace::Paced(rate)) => {
                state.bucket.charge(self.storage.environment.clock.monotonic(), bytes, rate)
            }
            Verdict::Relieved { rate, .. } => {
                let delay = state.relief_pacer.lock().charge(self.storage.environment.clock.monotonic(), bytes, rate);
                return Ok(if delay < SHORTEST_DELAY { Duration::ZERO } else { delay });
            }
            Verdict::Full { paused } => return Err(self.refuse(self.tiers_full(paused))),
        };
        if delay < SHORTEST_DELAY {
            return Ok(Duration::ZERO);
        }
        state.note_flood(self.storage.environment.clock.monotonic());
        Ok(delay.min(LONGEST_DELAY))
    }

    /// Waits until a user may write so many bytes of keys and values. A write that only deletes has none and never waits.
    pub(crate) fn wait_for_room(&self, bytes: u64) -> Result<()> {
        if bytes == 0 {
            return Ok(());
        }
        self.note_put(bytes);
        let delay = self.write_delay(bytes)?;
        if delay.is_zero() {
            return Ok(());
        }
        self.storage.environment.clock.sleep(delay);
        if self.wait_while_stalled(LONGEST_STALL, || self.storage.admit_write())? {
            return Ok(());
        }
        let remedy = "check the log and the policy's bytesPerSecond";
        Err(self.refuse(self.full_error("demotion has freed no space for a minute", remedy)))
    }

    /// Delays replicated entries while the fastest tier is at its limit. The replica lags, and its leader slows down.
    pub(crate) fn wait_to_apply(&self, bytes: u64) -> Result<()> {
        if bytes == 0 {
            return Ok(());
        }
        self.note_put(bytes);
        let must_wait = bytes >= SMALL_BATCH_BYTES && self.backpressure.is_at_hard_limit.load(Ordering::Relaxed);
        let timeout = if must_wait { LONGEST_STALL } else { LONGEST_APPLY_STALL };
        self.wait_while_stalled(timeout, || self.storage.database.check()).map(drop)
    }

    /// Returns whether the stall ended in time.
    fn wait_while_stalled(&self, timeout: Duration, check: impl Fn() -> Result<()>) -> Result<bool> {
        let mut waited = Duration::ZERO;
        // No thread ends a stall once the store closes.
        while self.backpressure.is_stalled() && !self.storage.is_closing() {
            check()?;
            self.backpressure.note_flood(self.storage.environment.clock.monotonic());
            if waited >= timeout {
                return Ok(false);
            }
            self.storage.environment.clock.sleep(POLL);
            waited += POLL;
        }
        Ok(true)
    }

    /// The refusal of a store that is full, or was a moment ago. It avoids the verdict's lock, which a hung device may hold.
    pub(crate) fn recent_refusal(&self) -> Option<EngineError> {
        let is_full = self.storage.environment.clock.monotonic() < *self.backpressure.full_until.lock();
        is_full.then(|| self.tiers_full(self.policy.load().paused))
    }

    fn tiers_full(&self, paused: bool) -> EngineError {
        let (reason, own_remedy) = match (paused, self.storage.tiers.len()) {
            (_, 1) => ("there is no slower tier", "delete data, raise the size or add a tier"),
            (true, _) => return self.full_error("tiering is paused", "resume it, delete data or raise the size"),
            (false, _) => ("all slower tiers are full too", "delete data or raise a tier's size"),
        };
        let advised = self.backpressure.remedy.lock();
        self.full_error(reason, if advised.is_empty() { own_remedy } else { &advised[..] })
    }

    fn full_error(&self, reason: &'static str, remedy: &str) -> EngineError {
        let (tier, size_bytes) = (self.storage.tiers[0].name().to_owned(), self.storage.tiers[0].settings().size_bytes);
        EngineError::Full { tier, size_bytes, reason, remedy: remedy.into() }
    }

    fn refuse(&self, error: EngineError) -> EngineError {
        self.backpressure.refused.fetch_add(1, Ordering::Relaxed);
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relief_hides_a_stall_from_writers_but_not_from_the_evictor() {
        let state = Backpressure::new(true);
        state.limited.store(true, Ordering::Relaxed);
        for (verdict, expected) in [
            (Verdict::Pace(WritePace::Stalled), (true, true)),
            (Verdict::Relieved { rate: 1, usual: Some(WritePace::Stalled) }, (false, true)),
            (Verdict::Relieved { rate: 1, usual: Some(WritePace::Unlimited) }, (false, false)),
        ] {
            *state.verdict.lock() = verdict;
            assert_eq!((state.is_stalled(), state.is_at_limit()), expected, "{verdict:?}");
        }
    }
}
