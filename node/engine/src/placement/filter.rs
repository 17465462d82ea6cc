//! The admission filter of one tier: its sketch, the sketch's clock, and the promotion threshold.
//!
//! The sketch ages by the bytes that *slower* tiers serve. While the tier holds the right records, misses are rare and the
//! counts cover a long time, which separates warm from cold records. When the hot set moves, misses age the old counts quickly.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::admission::{self, Evidence, NEVER};
use super::histogram::Histogram;
use super::reuse::{HORIZON, ReuseMonitor, Traffic};
use super::rule::Rule;
use super::sketch::{MAX_COUNT, Sketch};
use crate::spread::{SPREAD, thread_number};

/// The counts halve when slower tiers have served this many times the tier's capacity ...
const CAPACITIES_PER_HALVING: u64 = 2;
/// ... or this many reads for each word of the sketch, which bounds collisions.
const MISSES_PER_WORD: u64 = 2;
/// When the recent share of misses is this many times the window's, the hot set has moved, and the counts age so much faster.
const SHIFT: f64 = 2.0;
const SHIFT_SPEEDUP: u64 = 4;
/// In a steady bursty load the bonuses track recency, so the counts cover this many times as many bytes.
const BURSTY_STRETCH: u64 = 2;
/// The evidence covers about this many of the latest misses.
const RECENT_MISSES: u64 = 8192;
/// After this many halvings every count is zero.
const HALVINGS_TO_ZERO: u32 = 4;
/// A node is a mere follower if its leaders miss this many times as much as it does.
const FOLLOWER_RATIO: u64 = 8;
/// The recency bonuses take this part of the memory.
const BONUS_SHARE: u64 = 4;
/// A read adds half of the range of counts to its key's priority. That halves with each [`HORIZON`], and is gone after a turnover.
pub(super) const BONUS: u8 = 8;
/// Victims with a lower expected count are as good as unread.
const COLD_VICTIMS: f64 = 1.0;

/// The state of a tier that its threshold depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Surroundings {
    pub(crate) rule: Rule,
    pub(crate) capacity_bytes: u64,
    /// The share of the tier that the next eviction takes; `None` while the tier has room.
    pub(crate) evicted_share: Option<f64>,
    /// Whether the tier is at its limit, where it drops promotions.
    pub(crate) is_full: bool,
    /// Whether the tier has room for everything in the slower tiers.
    pub(crate) everything_fits: bool,
    /// Records in slower tiers, and in the whole store.
    pub(crate) records_below: u64,
    pub(crate) records: u64,
    /// Reads since the store opened.
    pub(crate) reads: u64,
}

/// A record of a tier's sample: its key's hash, its size, and the priority that a tier rule gives it.
pub(crate) type Resident = (u64, u64, Option<u8>);

/// What the counts cover. Halved with them.
#[derive(Debug, Default)]
struct Window {
    misses: f64,
    reads: f64,
    /// The time that the counts covered right after the last halving, and when that was.
    span: Duration,
    halved_at: Duration,
    /// Since the last halving.
    new_misses: u64,
    new_bytes: u64,
    recent: Histogram,
    recent_reads: u64,
    reads_before: u64,
    /// Turnovers since the bonuses halved.
    bonus_age: f64,
}

/// The misses of some threads, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct Tally {
    /// Since the last tuning.
    bytes: AtomicU64,
    /// Until the evictor takes them.
    admitted_bytes: AtomicU64,
    /// Since the last tuning, by the key's count before the read.
    misses: [AtomicU64; MAX_COUNT as usize + 1],
}

pub(super) struct Filter {
    pub(super) sketch: Sketch,
    /// The recency bonuses, which reads earn while the load `is_bursty`.
    bonuses: Sketch,
    is_bursty: AtomicBool,
    reuse: ReuseMonitor,
    threshold: AtomicU8,
    promotes_cached: AtomicBool,
    /// The count at which a record stays when its range is demoted by age.
    retained_from: AtomicU8,
    tallies: [Tally; SPREAD],
    /// The bytes that leaders are estimated to have missed since the last halving.
    followed_bytes: AtomicU64,
    /// How often the counts have halved.
    pub(super) halvings: AtomicU64,
    window: Mutex<Window>,
    residents: Mutex<Vec<Resident>>,
}

impl Filter {
    pub(super) fn new(sketch_bytes: u64, now: Duration) -> Self {
        Self {
            sketch: Sketch::new(sketch_bytes - sketch_bytes / BONUS_SHARE),
            bonuses: Sketch::new(sketch_bytes / BONUS_SHARE),
            is_bursty: AtomicBool::new(false),
            reuse: ReuseMonitor::new(),
            threshold: AtomicU8::new(NEVER),
            promotes_cached: AtomicBool::new(false),
            retained_from: AtomicU8::new(NEVER),
            tallies: Default::default(),
            followed_bytes: AtomicU64::new(0),
            halvings: AtomicU64::new(0),
            window: Mutex::new(Window { halved_at: now, ..Window::default() }),
            residents: Mutex::default(),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.sketch.words() + self.bonuses.words()) * 8
    }

    fn tally(&self) -> &Tally {
        &self.tallies[thread_number() % SPREAD]
    }

    /// Sums a counter over the tallies, and resets it.
    fn take(&self, counter: impl Fn(&Tally) -> &AtomicU64) -> u64 {
        self.tallies.iter().map(|tally| counter(tally).swap(0, Ordering::Relaxed)).sum()
    }

    pub(super) fn take_admitted_bytes(&self) -> u64 {
        self.take(|tally| &tally.admitted_bytes)
    }

    /// Counts a read that this tier served. Returns the count before it.
    pub(super) fn hit(&self, hash: u64) -> u8 {
        let before = self.sketch.increment(hash);
        self.reuse.read(hash);
        self.protect(hash);
        before
    }

    pub(super) fn is_bursty(&self) -> bool {
        self.is_bursty.load(Ordering::Relaxed)
    }

    pub(super) fn admits(&self, count: u8) -> bool {
        count >= self.threshold.load(Ordering::Relaxed)
    }

    fn protect(&self, hash: u64) {
        if self.is_bursty() && self.bonuses.count(hash) < BONUS {
            self.bonuses.raise_to(hash, BONUS);
        }
    }

    pub(super) fn priority(&self, hash: u64) -> u8 {
        (self.sketch.count(hash) + self.bonuses.count(hash)).min(MAX_COUNT)
    }

    /// Counts a read that a slower tier served. Returns whether the record belongs in this tier.
    pub(super) fn miss(&self, hash: u64, bytes: u64) -> bool {
        let before = self.sketch.increment(hash);
        self.tally().misses[usize::from(before)].fetch_add(1, Ordering::Relaxed);
        self.age_by(bytes);
        let count = (before + 1).min(MAX_COUNT);
        self.reuse.miss(hash, count);
        let is_admitted = self.admits(count);
        if is_admitted {
            self.tally().admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.protect(hash);
        }
        is_admitted
    }

    /// Counts a read that the row cache served. A record that `is_below` is admitted at the threshold. Any record is admitted when
    /// its count saturates, because it may have been evicted since it was cached.
    ///
    /// Returns the count before the read, and whether the record is admitted.
    pub(super) fn cached(&self, hash: u64, is_below: bool) -> (u8, bool) {
        let before = self.sketch.increment(hash);
        // The hottest keys cost one load.
        if before < MAX_COUNT {
            self.reuse.read(hash);
        }
        let is_due = before + 1 == MAX_COUNT || (is_below && self.admits(before + 1));
        if is_due {
            self.protect(hash);
        }
        (before, is_due && self.promotes_cached.load(Ordering::Relaxed))
    }

    /// A second clock for the counts, of which the faster applies. Their sum would halve the history of a node that also leads.
    pub(super) fn age_as_follower(&self, bytes: u64) {
        self.followed_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn age_by(&self, bytes: u64) {
        self.tally().bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn retains(&self, hash: u64) -> bool {
        self.sketch.count(hash) >= self.retained_from.load(Ordering::Relaxed)
    }

    pub(super) fn set_residents(&self, sample: Vec<Resident>) {
        *self.residents.lock() = sample;
    }

    /// The bytes of the sampled residents, by their current priorities.
    pub(super) fn residents(&self) -> Histogram {
        let mut histogram = Histogram::default();
        for (hash, bytes, ruled) in self.residents.lock().iter() {
            histogram.add(ruled.unwrap_or_else(|| self.priority(*hash)), *bytes);
        }
        histogram
    }

    /// Ages the counts if that is due, and sets the thresholds from the reads since the last call.
    pub(super) fn tune(&self, around: &Surroundings, now: Duration) {
        let mut window = self.window.lock();
        let traffic = self.absorb(&mut window, around);
        let reuse = self.reuse.measure(traffic, around, &self.victims(around));
        self.age_bonuses(&mut window, traffic);
        self.age(&mut window, around, now);

        let covered = (window.span + now.saturating_sub(window.halved_at)).max(around.rule.halve_after);
        let floor = around.rule.least_reads_per_second * covered.as_secs_f64();
        let uniform = if around.everything_fits { 0.0 } else { window.misses / around.records_below.max(1) as f64 };
        let evidence = Evidence {
            misses: window.recent,
            background: uniform + self.sketch.noise(),
            victims: around.evicted_share.map_or(0.0, |share| self.residents().mean_of_coldest(share)),
            hysteresis: around.rule.hysteresis,
            floor,
        };
        let (proven, early) = (admission::threshold(&evidence), admission::early_threshold(&reuse, &evidence));
        let threshold = if around.rule.promotes { proven.min(early) } else { NEVER };
        self.is_bursty.store(early < proven, Ordering::Relaxed);
        let stands_out = admission::saturation_is_rare(window.reads / around.records.max(1) as f64);
        self.threshold.store(threshold, Ordering::Relaxed);
        // A copy of a cached record pays only after a failover or restart, so it must not displace an equally hot one.
        let is_free = around.everything_fits || evidence.victims < COLD_VICTIMS;
        self.promotes_cached.store(threshold < NEVER && (stands_out || is_free), Ordering::Relaxed);
        let retained_from = (floor / around.rule.hysteresis).floor() + 1.0;
        self.retained_from.store(retained_from.clamp(2.0, f64::from(NEVER)) as u8, Ordering::Relaxed);
    }

    /// The sampled residents that the next eviction would take.
    fn victims(&self, around: &Surroundings) -> Vec<u64> {
        let Some(share) = around.evicted_share else { return Vec::new() };
        let cutoff = self.residents().cutoff(share);
        let residents = self.residents.lock();
        let by_heat = residents.iter().filter(|(_, _, ruled)| ruled.is_none()).map(|(hash, ..)| *hash);
        by_heat.filter(|hash| self.priority(*hash) < cutoff).collect()
    }

    fn age_bonuses(&self, window: &mut Window, new: Traffic) {
        window.bonus_age += new.turnovers;
        if window.bonus_age >= HORIZON {
            window.bonus_age = 0.0;
            self.bonuses.halve();
        }
    }

    fn absorb(&self, window: &mut Window, around: &Surroundings) -> Traffic {
        let (reads, bytes) = (around.reads, self.take(|tally| &tally.bytes));
        let new = Histogram(std::array::from_fn(|count| self.take(|tally| &tally.misses[count])));
        if window.recent.total() + new.total() > RECENT_MISSES {
            window.recent.0 = window.recent.0.map(|misses| misses / 2);
            window.recent_reads /= 2;
        }
        (0..).zip(new.0).for_each(|(count, misses)| window.recent.add(count, misses));
        window.misses += new.total() as f64;
        window.new_misses += new.total();
        window.new_bytes += bytes;
        let new_reads = reads.saturating_sub(window.reads_before);
        window.reads += new_reads as f64;
        window.recent_reads += new_reads;
        window.reads_before = reads;
        let misses = new.total() as f64;
        let turnovers = (bytes as f64 / around.capacity_bytes.max(1) as f64).max(misses / self.sketch.words() as f64);
        Traffic { misses, turnovers }
    }

    fn age(&self, window: &mut Window, around: &Surroundings, now: Duration) {
        let elapsed = now.saturating_sub(window.halved_at);
        let by_time = (elapsed.as_secs_f64() / around.rule.halve_after.as_secs_f64()) as u32;
        let has_shifted =
            window.recent.total() as f64 * window.reads > SHIFT * window.misses * window.recent_reads as f64;
        let speed = if has_shifted { SHIFT_SPEEDUP } else { 1 };
        let bytes = window.new_bytes.max(self.followed_bytes.load(Ordering::Relaxed));
        let stretch = if self.is_bursty() && !has_shifted { BURSTY_STRETCH } else { 1 };
        let by_misses = bytes * speed / stretch >= around.capacity_bytes.saturating_mul(CAPACITIES_PER_HALVING).max(1)
            || window.new_misses * speed >= self.sketch.words() * MISSES_PER_WORD;
        let halvings = by_time.max(u32::from(by_misses)).min(HALVINGS_TO_ZERO);
        if halvings == 0 {
            return;
        }
        (0..halvings).for_each(|_| self.sketch.halve());
        // A former leader has no misses of its own to age its bonuses.
        let only_follows = window.new_bytes < bytes / FOLLOWER_RATIO;
        (0..if only_follows { HALVINGS_TO_ZERO } else { by_time.min(halvings) }).for_each(|_| self.bonuses.halve());
        self.followed_bytes.store(0, Ordering::Relaxed);
        self.halvings.fetch_add(u64::from(halvings), Ordering::Relaxed);
        let divisor = 1 << halvings;
        *window = Window {
            misses: window.misses / f64::from(divisor),
            reads: window.reads / f64::from(divisor),
            span: ((window.span + elapsed) / divisor).min(around.rule.halve_after),
            halved_at: now,
            reads_before: window.reads_before,
            bonus_age: window.bonus_age,
            ..Window::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const AROUND: Surroundings = Surroundings {
        rule: Rule { promotes: true, least_reads_per_second: 0.0, halve_after: HOUR, hysteresis: 2.0 },
        capacity_bytes: 1 << 20,
        evicted_share: None,
        is_full: false,
        everything_fits: false,
        records_below: 100_000,
        records: 100_000,
        reads: 0,
    };

    fn filter_with_a_hot_key() -> (Filter, u64) {
        let (filter, hot) = (Filter::new(1 << 16, Duration::ZERO), xxh3_64(b"hot"));
        filter.tune(&AROUND, Duration::ZERO);
        let admitted: Vec<bool> = (0..8).map(|_| filter.miss(hot, 1)).collect();
        assert_eq!(admitted[..5], [false, false, false, true, true]);
        (filter, hot)
    }

    /// Misses a new key at each step, and again 50 steps later if it `repeats`. Returns whether a first read is then admitted.
    fn admits_after(filter: &Filter, steps: std::ops::Range<u64>, repeats: bool, around: Surroundings) -> bool {
        let miss = |key: u64| filter.miss(xxh3_64(&key.to_le_bytes()), 256);
        for step in steps.clone() {
            miss(step + 50);
            miss(if repeats { step } else { !step });
            if step.is_multiple_of(100) {
                filter.tune(&Surroundings { reads: 2 * step, ..around }, Duration::ZERO);
            }
        }
        miss(steps.end << 32)
    }

    #[test]
    fn first_reads_are_promoted_and_protected_only_while_keys_are_soon_read_again() {
        let (filter, key) = (Filter::new(1 << 20, Duration::ZERO), xxh3_64(b"key"));
        assert!(admits_after(&filter, 0..2000, true, AROUND));
        filter.miss(key, 1);
        assert_eq!(filter.priority(key), 1 + BONUS);
        assert!(!admits_after(&filter, 2000..6000, false, AROUND));
        assert_eq!(filter.priority(key), filter.sketch.count(key));
    }

    #[test]
    fn uniform_misses_after_a_burst_are_not_promoted() {
        let filter = Filter::new(1 << 20, Duration::ZERO);
        let around = Surroundings { capacity_bytes: 16 << 20, records_below: 200_000, ..AROUND };
        assert!(admits_after(&filter, 0..4000, true, around));
        let mut admitted = 0;
        for step in 0..20_000_u64 {
            let key = xxh3_64(&step.to_le_bytes()) % around.records_below;
            admitted += u32::from(filter.miss(xxh3_64(&key.to_be_bytes()), 256));
            if step.is_multiple_of(100) {
                filter.tune(&Surroundings { reads: 8000 + step, ..around }, Duration::ZERO);
            }
        }
        assert!(admitted < 1000, "{admitted}");
    }

    #[test]
    fn a_cached_record_is_promoted_however_often_other_records_were_read() {
        let filter = Filter::new(1 << 16, Duration::ZERO);
        filter.tune(&Surroundings { reads: 100 * AROUND.records, ..AROUND }, Duration::ZERO);
        assert!((0..4).any(|_| filter.cached(xxh3_64(b"key"), true).1));
    }

    #[test]
    fn early_promotion_backs_off_while_the_tier_is_full() {
        let filter = Filter::new(1 << 20, Duration::ZERO);
        assert!(!admits_after(&filter, 0..2000, true, Surroundings { is_full: true, ..AROUND }));
        assert!(admits_after(&filter, 2000..10_000, true, AROUND));
    }

    #[test]
    fn counts_age_by_the_bytes_that_slower_tiers_serve() {
        let (filter, hot) = filter_with_a_hot_key();
        filter.age_by(AROUND.capacity_bytes);
        filter.tune(&AROUND, Duration::ZERO);
        assert_eq!(filter.sketch.count(hot), 8);
        filter.age_by(AROUND.capacity_bytes);
        filter.tune(&AROUND, Duration::ZERO);
        assert_eq!(filter.sketch.count(hot), 4);
    }

    #[test]
    fn counts_last_longer_in_a_bursty_load() {
        let (filter, hot) = filter_with_a_hot_key();
        let counts = [(); 2].map(|()| {
            filter.is_bursty.store(true, Ordering::Relaxed);
            filter.age_by(CAPACITIES_PER_HALVING * AROUND.capacity_bytes);
            filter.tune(&AROUND, Duration::ZERO);
            filter.sketch.count(hot)
        });
        assert_eq!(counts, [8, 4]);
    }

    #[test]
    fn own_and_followed_misses_do_not_add_up() {
        let (filter, hot) = filter_with_a_hot_key();
        filter.age_by(AROUND.capacity_bytes);
        let counts = [(); 3].map(|()| {
            filter.age_as_follower(AROUND.capacity_bytes);
            filter.tune(&AROUND, Duration::ZERO);
            filter.sketch.count(hot)
        });
        assert_eq!(counts, [8, 4, 4]);
    }

    #[test]
    fn a_key_that_is_no_longer_read_is_no_longer_retained() {
        let (filter, hot) = filter_with_a_hot_key();
        filter.tune(&AROUND, HOUR);
        assert!(filter.retains(hot));
        filter.tune(&AROUND, 3 * HOUR);
        assert!(!filter.retains(hot));
    }
}
