//! Measures how soon keys are read again: those that missed a tier, by their count, and those that it would evict next.
//!
//! A count tells how often a key was read, which predicts its next read only under a stationary load. Real loads have bursts.
//! A sample of keys is therefore watched until their next read, whether or not they are promoted. Time is counted in misses,
//! so that the rate of chance does not change with the hit ratio, and in *turnovers*: the misses that would fill the tier, or its
//! sketch if that is smaller.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::filter::Surroundings;
use super::sketch::MAX_COUNT;

/// Keys that a sample watches at most.
const SLOTS: usize = 2048;
/// A slot holds a key's hash with its count in these bits, or zero.
const COUNT_BITS: u64 = MAX_COUNT as u64;
const COUNTS: usize = MAX_COUNT as usize + 1;
/// A rate covers at most so many of the latest hits, which gives it a standard error of about a tenth.
const RECENT_HITS: f64 = 128.0;
/// A rate is discarded once the hits are this far behind half of its prediction (a CUSUM test): the load has changed.
const MAX_SHORTFALL: f64 = 8.0;
/// The turnovers for which a missed key is watched, and the half-life of that evidence. It is about the stay of a promoted
/// record that is not read again.
pub(super) const HORIZON: f64 = 0.25;
/// The victims are measured together, under this count.
const VICTIM: u8 = 1;
/// Early promotion backs off while the tier is full for more than this share of the misses, by at most so many reads.
const TOLERATED_DROPS: f64 = 0.25;
const MAX_BACKOFF: f64 = 3.0;

/// The reads of watched keys, and the total time for which the keys were watched.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rate {
    pub(super) hits: f64,
    pub(super) exposure: f64,
    pub(super) shortfall: f64,
}

impl Rate {
    /// Adds a measurement. Earlier evidence is weighted by `decay`, unless the measurement refutes it.
    fn updated(self, hits: f64, exposure: f64, decay: f64) -> Self {
        let predicted = self.hits / self.exposure.max(1.0) * exposure;
        let shortfall = (self.shortfall + predicted / 2.0 - hits).max(0.0);
        if shortfall > MAX_SHORTFALL {
            return Self { hits, exposure, shortfall: 0.0 };
        }
        let kept = decay.min(RECENT_HITS / self.hits);
        Self { hits: self.hits * kept + hits, exposure: self.exposure * kept + exposure, shortfall }
    }

    /// Three standard deviations under the measured rate. The square root of a Poisson count has a deviation of a half.
    pub(super) fn at_least(self) -> f64 {
        (self.hits.sqrt() - 1.5).max(0.0).powi(2) / self.exposure.max(1.0)
    }

    /// The measured rate, which is high until there is evidence.
    pub(super) fn expected(self) -> f64 {
        (self.hits + 1.0) / self.exposure.max(1.0)
    }
}

/// By the count that the keys were watched with.
pub(super) type Rates = [Rate; COUNTS];

/// The measured read rates of single keys, in reads per miss of the tier.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reuse {
    /// Of keys after a miss, by their count with that read.
    pub(super) missed: Rates,
    /// Of the records that a promotion would evict; `None` while the tier has room.
    pub(super) victims: Option<Rate>,
    /// Of a record below the tier if misses were uniform.
    pub(super) chance: f64,
    /// Of a key that is read once in a turnover.
    pub(super) turnover: f64,
    /// The lowest threshold that eviction keeps up with.
    pub(super) least_count: u8,
}

/// The misses between two measurements, or a decaying sum of them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) misses: f64,
    pub(super) turnovers: f64,
}

#[derive(Debug, Default)]
struct History {
    missed: Rates,
    victims: Rates,
    traffic: Traffic,
    backoff: f64,
}

/// The samples of one tier.
pub(super) struct ReuseMonitor {
    /// Watches the missed keys whose hash is at most `sampled_up_to`.
    missed: Sample,
    sampled_up_to: AtomicU64,
    victims: Sample,
    history: Mutex<History>,
}

impl ReuseMonitor {
    pub(super) fn new() -> Self {
        Self {
            missed: Sample::new(),
            sampled_up_to: AtomicU64::new(0),
            victims: Sample::new(),
            history: Mutex::default(),
        }
    }

    /// A key was read. Hits of the row cache count too: it holds the latest misses, so it would hide most of their reuse.
    pub(super) fn read(&self, hash: u64) {
        self.missed.read(hash);
        self.victims.read(hash);
    }

    /// A slower tier served a read, which brought the key to `count`.
    pub(super) fn miss(&self, hash: u64, count: u8) {
        self.read(hash);
        if hash <= self.sampled_up_to.load(Ordering::Relaxed) {
            self.missed.watch(hash, count);
        }
    }

    /// Accounts for the traffic since the last call, and watches `next_victims` until the next one.
    pub(super) fn measure(&self, new: Traffic, around: &Surroundings, next_victims: &[u64]) -> Reuse {
        let History { missed, victims, traffic, backoff } = &mut *self.history.lock();
        let horizons = new.turnovers / HORIZON;
        let decay = (-horizons).exp2();
        *traffic = Traffic {
            misses: traffic.misses * decay + new.misses,
            turnovers: traffic.turnovers * decay + new.turnovers,
        };
        *backoff = (*backoff + horizons * (f64::from(around.is_full) - TOLERATED_DROPS)).clamp(0.0, MAX_BACKOFF);
        self.missed.measure(missed, new.misses, decay);
        // Victims are few and rarely read, so their evidence lasts a whole turnover.
        self.victims.measure(victims, new.misses, (-new.turnovers).exp2());
        self.victims.clear();
        next_victims.iter().for_each(|hash| self.victims.watch(*hash, VICTIM));
        // At this share, later misses displace a watched key after one horizon on average.
        let sampled = SLOTS as f64 * traffic.turnovers / (HORIZON * traffic.misses.max(1.0));
        self.sampled_up_to.store((sampled * u64::MAX as f64) as u64, Ordering::Relaxed);
        Reuse {
            missed: *missed,
            victims: around.evicted_share.map(|_| victims[usize::from(VICTIM)]),
            chance: 1.0 / around.records_below.max(1) as f64,
            turnover: traffic.turnovers / traffic.misses.max(1.0),
            least_count: 1 + backoff.round() as u8,
        }
    }
}

/// A direct-mapped table of watched keys. Readers use it without a lock; a race miscounts one key.
struct Sample {
    slots: Box<[AtomicU64]>,
    hits: [AtomicU64; COUNTS],
}

impl Sample {
    fn new() -> Self {
        Self { slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), hits: Default::default() }
    }

    fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.slots[hash as usize / COUNTS % SLOTS]
    }

    /// Watches a key until it is read or displaced. `count` is at least 1.
    fn watch(&self, hash: u64, count: u8) {
        self.slot(hash).store(hash & !COUNT_BITS | u64::from(count), Ordering::Relaxed);
    }

    fn read(&self, hash: u64) {
        let slot = self.slot(hash);
        let watched = slot.load(Ordering::Relaxed);
        if watched ^ hash <= COUNT_BITS {
            slot.store(0, Ordering::Relaxed);
            self.hits[(watched & COUNT_BITS) as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn clear(&self) {
        self.slots.iter().for_each(|slot| slot.store(0, Ordering::Relaxed));
    }

    /// Adds the `elapsed` time since the last call to `rates`, whose earlier evidence is weighted by `decay`.
    fn measure(&self, rates: &mut Rates, elapsed: f64, decay: f64) {
        let mut watched = [0.0; COUNTS];
        self.slots.iter().for_each(|slot| watched[(slot.load(Ordering::Relaxed) & COUNT_BITS) as usize] += 1.0);
        for ((rate, hits), watched) in rates.iter_mut().zip(&self.hits).zip(watched) {
            let hits = hits.swap(0, Ordering::Relaxed) as f64;
            // A key that was read was watched for half of the time, on average.
            *rate = rate.updated(hits, (watched + hits / 2.0) * elapsed, decay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_survives_noise_but_not_the_end_of_reuse() {
        let after = |rate: Rate, hits: &[f64]| hits.iter().fold(rate, |rate, hits| rate.updated(*hits, 1000.0, 1.0));
        let steady = after(Rate::default(), &[8.0, 0.0, 1.0, 7.0].repeat(20));
        assert!(steady.at_least() > 0.002, "{steady:?}");
        assert!(after(steady, &[0.0; 6]).hits < 1.0);
    }
}
