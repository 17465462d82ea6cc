//! Follows one connection's chain of cold reads, and predicts its next keys.
//!
//! A cold key is promoted after a few reads, so a link has to be used after one sighting. Random reads leave such links too. The
//! predictor therefore checks every link against the reads that follow, which costs no I/O, and prefetches only along the classes
//! of links that come true.

use std::collections::VecDeque;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::successors::{Confidence, Link, Successors};

/// The keys that are prefetched ahead of the reader, at most.
const MAX_DEPTH: usize = 8;
/// A key is prefetched if the reader is this likely to reach it.
const MIN_PROBABILITY: f32 = 0.7;
/// After this many reads without a cold one, a read costs no lookup.
const IDLE_READS: u32 = 256;
/// Each prefetch costs one credit, and only cold reads earn credit. A chain that has become hot therefore stops prefetching.
const CREDIT_PER_COLD_READ: usize = 4;
const MAX_CREDIT: usize = 64;
/// The open predictions, and the unread prefetches, that a connection remembers.
const MAX_OPEN: usize = 2 * MAX_DEPTH;
const CLASSES: usize = 256;
/// A score halves at this many trials.
const MAX_TRIALS: u8 = 32;

/// The recent outcomes of some predictions.
#[derive(Debug, Clone, Copy, Default)]
struct Score {
    hits: u8,
    trials: u8,
}

impl Score {
    fn add(&mut self, is_hit: bool) {
        if self.trials == MAX_TRIALS {
            (self.hits, self.trials) = (self.hits / 2, self.trials / 2);
        }
        self.hits += u8::from(is_hit);
        self.trials += 1;
    }

    /// The prior counts as one trial.
    fn probability(self, prior: f32) -> f32 {
        (f32::from(self.hits) + prior) / f32::from(self.trials + 1)
    }
}

/// A link between two key hashes. Links with the same prefixes and confidence share a class.
#[derive(Debug, Clone, Copy)]
struct Prediction {
    from: u64,
    to: u64,
    confidence: Confidence,
    class: usize,
}

#[derive(Debug)]
struct Accuracy {
    by_confidence: [Score; 3],
    by_class: [Score; CLASSES],
}

impl Accuracy {
    fn add(&mut self, prediction: Prediction, is_hit: bool) {
        self.by_confidence[prediction.confidence as usize].add(is_hit);
        self.by_class[prediction.class].add(is_hit);
    }

    fn probability(&self, prediction: Prediction) -> f32 {
        let prior = match prediction.confidence {
            Confidence::Contradicted => 0.0,
            Confidence::New => 0.5,
            Confidence::Confirmed => 0.95,
        };
        let overall = self.by_confidence[prediction.confidence as usize].probability(prior);
        self.by_class[prediction.class].probability(overall)
    }
}

/// The prefetch state of one connection. Internal to Thermocline.
#[doc(hidden)]
#[derive(Debug)]
pub struct ChainPredictor {
    /// Seeds the key hashes, so that users share no links.
    seed: u64,
    /// The hash of the chain's last key.
    last: Option<u64>,
    /// The link from the key that is being read.
    current: Option<Prediction>,
    open: VecDeque<Prediction>,
    prefetched: VecDeque<u64>,
    accuracy: Accuracy,
    credit: usize,
    reads_since_cold: u32,
}

impl ChainPredictor {
    /// For a connection of `user`. The seed is the same for all connections that share a table, and unknown to clients.
    #[must_use]
    pub fn new(user: &[u8], seed: u64) -> Self {
        Self {
            seed: xxh3_64_with_seed(user, seed),
            last: None,
            current: None,
            open: VecDeque::new(),
            prefetched: VecDeque::new(),
            accuracy: Accuracy { by_confidence: Default::default(), by_class: [Score::default(); CLASSES] },
            credit: MAX_DEPTH,
            reads_since_cold: 0,
        }
    }

    /// Returns the keys to prefetch while `key` is read, the nearest first.
    pub fn before_read(&mut self, successors: &Successors, key: &[u8]) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        if self.reads_since_cold >= IDLE_READS {
            return keys;
        }
        let (mut next, mut probability) = (self.predict(successors, key), 1.0);
        self.current = next.as_ref().map(|(prediction, _)| *prediction);
        for _ in 0..MAX_DEPTH {
            let Some((prediction, successor)) = next else { break };
            probability *= self.accuracy.probability(prediction);
            if probability < MIN_PROBABILITY || self.credit == 0 || successor == key {
                break;
            }
            next = self.predict(successors, &successor);
            if !self.prefetched.contains(&prediction.to) {
                push_bounded(&mut self.prefetched, prediction.to);
                self.credit -= 1;
                keys.push(successor);
            }
        }
        keys
    }

    /// Learns from a read. It `is_cold` if a slower tier or a prefetch served it. Other reads stay out of the chain unless they
    /// are in it already, so a hot key between two cold ones does not separate them.
    pub fn after_read(&mut self, successors: &Successors, key: &[u8], is_cold: bool) {
        if !is_cold && self.reads_since_cold >= IDLE_READS {
            return;
        }
        let (hash, mut is_in_chain) = (self.hash(key), is_cold);
        self.prefetched.retain(|prefetched| *prefetched != hash);
        self.open.retain(|prediction| {
            let is_hit = prediction.to == hash;
            is_in_chain |= is_hit && self.last == Some(prediction.from);
            let is_decided = is_hit || is_cold;
            if is_decided {
                self.accuracy.add(*prediction, is_hit);
            }
            !is_decided
        });
        if let Some(expired) = self.current.take().and_then(|current| push_bounded(&mut self.open, current)) {
            self.accuracy.add(expired, false);
        }
        if is_in_chain && let Some(last) = self.last.replace(hash).filter(|last| *last != hash) {
            successors.learn(last, key);
        }
        if is_cold {
            (self.reads_since_cold, self.credit) = (0, MAX_CREDIT.min(self.credit + CREDIT_PER_COLD_READ));
        } else {
            self.reads_since_cold += 1;
        }
    }

    fn predict(&self, successors: &Successors, key: &[u8]) -> Option<(Prediction, Vec<u8>)> {
        let from = self.hash(key);
        let Link { successor, confidence } = successors.after(from)?;
        let class = xxh3_64_with_seed(prefix(&successor), xxh3_64(prefix(key)) ^ confidence as u64) as usize % CLASSES;
        Some((Prediction { from, to: self.hash(&successor), confidence, class }, successor))
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }
}

/// The text before a key's identifier: `shop:order` of `shop:order:af17`, and `row` of `row17`.
fn prefix(key: &[u8]) -> &[u8] {
    let text = key.split(|byte| byte.is_ascii_digit() || !byte.is_ascii_graphic()).next().unwrap_or_default();
    &text[..text.iter().rposition(u8::is_ascii_punctuation).unwrap_or(text.len())]
}

/// Returns the oldest item if the queue was full.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) -> Option<T> {
    let oldest = if queue.len() == MAX_OPEN { queue.pop_front() } else { None };
    queue.push_back(item);
    oldest
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// 200 chains in a random order.
    fn chains(prefixes: &[&str], seed: u64) -> Vec<String> {
        let mut numbers: Vec<u32> = (0..200).collect();
        numbers.shuffle(&mut ChaCha8Rng::seed_from_u64(seed));
        numbers.iter().flat_map(|number| prefixes.iter().map(move |prefix| format!("{prefix}:{number}"))).collect()
    }

    /// Reads on a new connection. Returns the number of prefetches, and of those that the next reads used.
    fn read(successors: &Successors, user: &str, keys: &[String], is_cold: fn(&str) -> bool) -> (usize, usize) {
        let (mut predictor, mut prefetched, mut used) = (ChainPredictor::new(user.as_bytes(), 7), 0, 0);
        for (index, key) in keys.iter().enumerate() {
            let next: BTreeSet<_> = keys[index + 1..].iter().take(MAX_OPEN).map(String::as_bytes).collect();
            for key in predictor.before_read(successors, key.as_bytes()) {
                prefetched += 1;
                used += usize::from(next.contains(&key[..]));
            }
            predictor.after_read(successors, key.as_bytes(), is_cold(key));
        }
        (prefetched, used)
    }

    #[test]
    fn chains_are_prefetched_at_their_first_repetition_in_any_order_and_past_hot_keys() {
        for prefixes in [&["order", "customer"][..], &["order", "customer", "address", "invoice"]] {
            let (successors, links) = (Successors::new(1 << 20), 200 * (prefixes.len() - 1));
            for pass in 0..4 {
                let keys: Vec<_> = chains(prefixes, pass).into_iter().flat_map(|key| [key, "hot".to_owned()]).collect();
                let (prefetched, used) = read(&successors, "app", &keys, |key| key != "hot");
                assert!(pass == 0 || used * 100 >= links.max(prefetched) * 95, "{used} of {prefetched} in pass {pass}");
            }
        }
    }

    #[test]
    fn a_long_chain_is_prefetched_at_full_depth() {
        let (successors, keys) = (Successors::new(1 << 20), chains(&["order", "customer"], 0));
        read(&successors, "app", &keys, |_| true);
        let (prefetched, used) = read(&successors, "app", &keys[..100], |_| true);
        assert_eq!(prefetched - used, MAX_DEPTH);
    }

    #[test]
    fn random_reads_prefetch_next_to_nothing() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        for skew in [1, 6] {
            let key = |_| format!("key:{}", (random.random::<f64>().powi(skew) * 2000.0) as u32);
            let keys: Vec<_> = (0..20_000).map(key).collect();
            let (prefetched, _) = read(&Successors::new(1 << 20), "app", &keys, |_| true);
            assert!(prefetched < 100, "{prefetched} at skew {skew}");
        }
    }

    #[test]
    fn a_chain_that_is_hot_or_of_another_user_is_not_prefetched() {
        let (successors, keys) = (Successors::new(1 << 20), chains(&["order", "customer"], 0));
        read(&successors, "app", &keys, |_| true);
        assert!(read(&successors, "app", &keys, |_| false).0 <= MAX_DEPTH);
        assert_eq!(read(&successors, "guest", &keys, |_| true), (0, 0));
    }
}
