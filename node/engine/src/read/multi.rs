//! Reading many keys at once: the row cache, then tier by tier what is left, in parallel where it pays.

use bytes::Bytes;

use super::Reader;
use super::in_flight::Turn;
use crate::batch::check_key;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::limits::MAX_VALUE_BYTES;
use crate::range::KeyRange;
use crate::row_cache::BeforeRead;
use crate::value::{Found, Record};

/// What RocksDB is told of the keys it is asked for.
const SORTED: bool = true;

/// Positions in the call, with what was found.
pub(super) type Answers = Vec<(usize, Option<Record>)>;

/// A key that the row cache did not have.
pub(super) struct Wanted {
    position: usize,
    data_key: Vec<u8>,
    before: BeforeRead,
}

impl Wanted {
    fn key(&self) -> &[u8] {
        keys::decode(&self.data_key).unwrap_or_default()
    }
}

impl Reader {
    /// Reads keys; answers in the order asked.
    pub(crate) fn multi_get(&self, user_keys: &[&[u8]]) -> Result<Vec<Option<Record>>> {
        let mut answers = Vec::with_capacity(user_keys.len());
        let wanted = self.look_in_row_cache(user_keys, &mut answers)?;
        if wanted.is_empty() {
            return Ok(answers);
        }
        let timer = self.storage.stats.read_timer(&self.storage.environment);
        for (position, record) in self.find_all(wanted)? {
            answers[position] = record;
        }
        self.storage.stats.read(timer, &self.storage.environment);
        Ok(answers)
    }

    /// Reads keys in the order asked until their values fill `bytes`; answers the first ones, at least one.
    ///
    /// Never asks for more keys at once than fill it if every value were the largest: their sizes are known only when they
    /// are in memory.
    pub(crate) fn multi_get_within(&self, user_keys: &[&[u8]], bytes: usize) -> Result<Vec<Option<Record>>> {
        let mut answers = Vec::with_capacity(user_keys.len());
        let (mut left, mut timer) = (bytes, None);
        while let Some(rest) = user_keys.get(answers.len()..).filter(|rest| !rest.is_empty())
            && (left > 0 || answers.is_empty())
        {
            let (at_once, first) = (left.div_ceil(MAX_VALUE_BYTES).clamp(1, rest.len()), answers.len());
            let wanted = self.look_in_row_cache(&rest[..at_once], &mut answers)?;
            if !wanted.is_empty() {
                timer.get_or_insert_with(|| self.storage.stats.read_timer(&self.storage.environment));
                for (position, record) in self.find_all(wanted)? {
                    answers[position] = record;
                }
            }
            let read: usize = answers[first..].iter().flatten().map(|record| record.value.len()).sum();
            left = left.saturating_sub(read);
        }
        if let Some(timer) = timer {
            self.storage.stats.read(timer, &self.storage.environment);
        }
        Ok(answers)
    }

    /// Appends what the row cache has for each key to `answers`. Returns the other keys, sorted.
    fn look_in_row_cache(&self, user_keys: &[&[u8]], answers: &mut Vec<Option<Record>>) -> Result<Vec<Wanted>> {
        let mut wanted = Vec::new();
        for key in user_keys.iter().copied() {
            check_key(key)?;
            let cached = self.get_cached(key);
            if cached.is_none() {
                let before = self.row_cache.before_read(&self.locks.stripes, key);
                wanted.push(Wanted { position: answers.len(), data_key: keys::encode(key), before });
            }
            answers.push(cached);
        }
        // In the order of the files: RocksDB reads a few at a time, which then share files and blocks of the index.
        wanted.sort_unstable_by(|one, other| one.data_key.cmp(&other.data_key));
        Ok(wanted)
    }

    pub(super) fn find_some(&self, mut wanted: Vec<Wanted>) -> Result<Answers> {
        let _reading = self.locks.readers.enter();
        let mut answers = Vec::with_capacity(wanted.len());
        wanted.retain(|want| match self.storage.buffered.get(want.key()) {
            None => true,
            Some(queued) => {
                let version = queued.version;
                answers.push((want.position, queued.value.map(|value| Record { value: value.into(), version })));
                false
            }
        });
        let quarantine = self.storage.quarantine.view();
        let epoch = self.placer.heat.placement.rules.epoch();
        for tier in 0..self.storage.database.tier_count() {
            if wanted.is_empty() {
                break;
            }
            let found = self.find_in(tier, &wanted)?;
            let mut found = found.into_iter();
            let mut left = Vec::new();
            for want in wanted {
                match found.next().flatten() {
                    None if self.placer.may_skip(tier + 1, epoch, || KeyRange::single(want.key())) => {
                        quarantine.check(want.key(), None)?;
                        answers.push((want.position, None));
                    }
                    None => left.push(want),
                    Some(found) => {
                        quarantine.check(want.key(), Some(found.version))?;
                        answers.push((want.position, self.answer(&want, found)));
                    }
                }
            }
            wanted = left;
        }
        wanted.iter().try_for_each(|want| quarantine.check(want.key(), None))?;
        answers.extend(wanted.into_iter().map(|want| (want.position, None)));
        Ok(answers)
    }

    fn find_in(&self, tier: usize, wanted: &[Wanted]) -> Result<Vec<Option<Found>>> {
        let timer = self.storage.stats.tier_timer(&self.storage.environment);
        let pinned = self.storage.tiers[tier].medium_read(&*self.storage.environment.clock, || {
            self.storage.database.raw().batched_multi_get_cf_opt(
                self.storage.database.tier(tier),
                wanted.iter().map(|w| w.data_key.as_slice()),
                SORTED,
                &self.storage.database.point_read,
            )
        });
        let mut found = Vec::with_capacity(wanted.len());
        for (want, answer) in wanted.iter().zip(pinned) {
            let answer = answer.map_err(|error| self.storage.read_error(tier, want.key(), error))?;
            let Some(bytes) = answer else {
                found.push(None);
                continue;
            };
            let decoded = record::decode(&bytes).map_err(|e| self.storage.corrupt(tier, want.key(), e.to_string()))?;
            found.push(Some(Found {
                tier,
                kind: decoded.kind,
                version: decoded.version,
                attributes: decoded.attributes,
                value: Bytes::copy_from_slice(decoded.payload),
            }));
        }
        let answers = found.iter().flatten().count() as u64;
        if answers > 0 {
            self.storage.tiers[tier].stats.answered(answers, timer, &self.storage.environment);
        }
        Ok(found)
    }

    fn answer(&self, want: &Wanted, found: Found) -> Option<Record> {
        (found.kind != RecordKind::Tombstone).then(|| self.served(want.key(), want.before, found, &Turn::Untracked))
    }
}
