//! Sampled access rates of every range and of the hottest keys, in bounded tables.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::admitted::{AdmittedEntry, AdmittedKeys, KeyHeat};
use super::config::HeatConfig;
use super::digest::{DigestError, HeatDigest};
use super::event::{AccessEvent, AccessKind, ServedBy};
use super::moment::Moment;
use super::range_heat::RangeHeat;
use super::range_table::RangeTable;
use super::rate::Decay;
use super::sample_weights::SampleWeights;
use crate::range::KeyRange;

/// Cold neighbours are merged once in so long.
const MAINTAIN_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Rates {
    pub(super) decay: Decay,
    pub(super) ranges: RangeTable,
    pub(super) admitted: AdmittedKeys,
    /// What a sample stood for, added up over accesses and over samples: how sure the rates of keys are.
    weights: SampleWeights,
    maintained: Duration,
}

impl Rates {
    /// `random` picks the keys that ranges remember.
    pub(crate) fn new(config: &HeatConfig, random: ChaCha8Rng, now: Duration) -> Self {
        Self {
            decay: Decay::from_half_life(config.half_life),
            ranges: RangeTable::new(config.ranges.clone(), random, now),
            admitted: AdmittedKeys::new(config.admitted_bytes),
            weights: SampleWeights::new(config.sample_every),
            maintained: now,
        }
    }

    /// Rates forget at this pace from now on; what they are stays.
    pub(crate) fn set_half_life(&mut self, half_life: Duration) {
        self.decay = Decay::from_half_life(half_life);
    }

    /// Takes in drained samples, all as of `now`.
    ///
    /// `admit` sees each read of an existing key, and whether the key is tracked. To have it tracked, it returns the number of
    /// samples to credit it with.
    pub(crate) fn absorb(
        &mut self,
        events: &[AccessEvent],
        now: Duration,
        mut admit: impl FnMut(&AccessEvent, bool) -> Option<u8>,
    ) {
        for event in events {
            self.weights.record(event.weight, now.into(), &self.decay);
            match event.kind {
                AccessKind::Read(served_by) => self.absorb_read(event, served_by, now, &mut admit),
                AccessKind::Write => self.absorb_write(event, now),
            }
        }
        if now.saturating_sub(self.maintained) >= MAINTAIN_EVERY {
            self.maintained = now;
            self.ranges.maintain(now, &self.decay);
        }
    }

    /// One key's heat; `None` where it was not admitted (its range's heat is then all that is known).
    pub(crate) fn key_heat(&self, key: &[u8], now: Duration) -> Option<KeyHeat> {
        self.admitted.heat(key, now.into(), &self.decay, self.weights.mean(now.into(), &self.decay))
    }

    /// The heat of the range that has `key`.
    pub(crate) fn range_heat(&self, key: &[u8], now: Duration) -> RangeHeat {
        self.ranges.heat_at(key, now, &self.decay)
    }

    /// All ranges in key order: they cover the key space without overlap.
    pub(crate) fn ranges(&self, now: Duration) -> Vec<RangeHeat> {
        self.ranges.all(now, &self.decay)
    }

    /// The `count` keys read most, hottest first.
    pub(crate) fn top_keys(&self, count: usize, now: Duration) -> Vec<KeyHeat> {
        self.admitted.top(count, now.into(), &self.decay, self.weights.mean(now.into(), &self.decay))
    }

    /// All admitted keys, hottest first.
    pub(crate) fn admitted_keys(&self, now: Duration) -> Vec<KeyHeat> {
        self.top_keys(usize::MAX, now)
    }

    /// Every admitted key with its reads per day and the time since the last one, in no order.
    pub(crate) fn reads(&self, now: Duration) -> impl Iterator<Item = (&[u8], f64, Option<Duration>)> {
        let moment = Moment::from(now);
        self.admitted
            .iter()
            .map(move |(key, entry)| (key, entry.reads.at(moment, &self.decay), entry.reads.last().age(moment)))
    }

    /// The `count` ranges with the most reads, then writes, hottest first.
    pub(crate) fn hottest_ranges(&self, count: usize, now: Duration) -> Vec<RangeHeat> {
        let mut ranges = self.ranges(now);
        ranges.sort_by(|a, b| {
            b.reads_per_day.total_cmp(&a.reads_per_day).then(b.writes_per_day.total_cmp(&a.writes_per_day))
        });
        ranges.truncate(count);
        ranges
    }

    /// The data of `range` was moved between tiers now: its residency starts again.
    pub(crate) fn note_moved(&mut self, range: &KeyRange, now: Duration) {
        self.ranges.note_moved(range, now);
    }

    /// What is stored in the range of the table that starts at `start`, as measured; replaces the sampled estimate.
    pub(crate) fn set_stored_bytes(&mut self, start: &[u8], bytes: u64) {
        self.ranges.set_stored_bytes(start, bytes);
    }

    /// A key was found in a tier, or copied there.
    pub(crate) fn note_placed(&mut self, key: &[u8], tier: usize) {
        if let Some(entry) = self.admitted.entry_mut(key) {
            entry.served_by = u8::try_from(tier).ok().map(ServedBy::Tier);
        }
    }

    /// Forgets a key, e.g. after it was deleted.
    pub(crate) fn forget_key(&mut self, key: &[u8]) {
        self.admitted.remove(key);
    }

    /// Memory held, all tables together.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.admitted.memory_bytes() + self.ranges.memory_bytes()
    }

    /// Number of admitted keys.
    pub(crate) fn admitted_count(&self) -> usize {
        self.admitted.len()
    }

    /// The heat of `range`, to travel with its data.
    pub(crate) fn export_digest(&self, range: &KeyRange, now: Duration) -> HeatDigest {
        HeatDigest::export(self, range, now)
    }

    /// The heat of `range` and, within a bound, of its hottest keys, to be told to its other replicas.
    pub(crate) fn told_digest(&self, range: &KeyRange, now: Duration) -> HeatDigest {
        HeatDigest::to_tell(self, range, now)
    }

    /// Takes over what a digest knows better: the hotter of the two views wins, so that a digest may arrive twice.
    pub(crate) fn merge_digest(&mut self, digest: &HeatDigest, now: Duration) {
        digest.merge_into(self, Duration::ZERO, now);
    }

    /// The heat as bytes, to be read back after a restart: all ranges and, within a bound, the hottest keys. `wall` is the
    /// wall clock, since the Unix epoch.
    pub(crate) fn encode(&self, now: Duration, wall: Duration) -> Vec<u8> {
        HeatDigest::to_keep(self, now).encode_at(wall)
    }

    /// Merges the output of `encode`, aged by the wall time that has passed since.
    pub(crate) fn restore(&mut self, bytes: &[u8], now: Duration, wall: Duration) -> Result<(), DigestError> {
        let (digest, written_at) = HeatDigest::decode_at(bytes)?;
        digest.merge_into(self, wall.saturating_sub(written_at), now);
        Ok(())
    }

    fn absorb_read(
        &mut self,
        event: &AccessEvent,
        served_by: ServedBy,
        now: Duration,
        admit: impl FnOnce(&AccessEvent, bool) -> Option<u8>,
    ) {
        self.ranges.record(&event.key, true, event.weight, event.bytes, now, &self.decay);
        if served_by == ServedBy::Nothing {
            return;
        }
        let moment = Moment::from(now);
        let weight = f64::from(event.weight);
        let tracked = self.admitted.entry_mut(&event.key);
        let credit = admit(event, tracked.is_some());
        if let Some(entry) = tracked {
            entry.reads.record(weight, moment, &self.decay);
            entry.bytes = event.bytes;
            // A cache hit says nothing about the tier.
            if let ServedBy::Tier(_) = served_by {
                entry.served_by = Some(served_by);
            }
            return;
        }
        let Some(samples) = credit else { return };
        let mut entry = AdmittedEntry { served_by: Some(served_by), bytes: event.bytes, ..AdmittedEntry::EMPTY };
        entry.reads.record(weight * f64::from(samples), moment, &self.decay);
        self.admitted.insert(&event.key, entry, moment, &self.decay);
    }

    fn absorb_write(&mut self, event: &AccessEvent, now: Duration) {
        self.ranges.record(&event.key, false, event.weight, event.bytes, now, &self.decay);
        if let Some(entry) = self.admitted.entry_mut(&event.key) {
            entry.writes.record(f64::from(event.weight), now.into(), &self.decay);
            entry.bytes = event.bytes;
            // A write lands in the fastest tier.
            entry.served_by = Some(ServedBy::Tier(0));
        }
    }
}
