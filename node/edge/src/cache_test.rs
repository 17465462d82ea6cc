use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn record(version: u64) -> Record {
    Record {
        value: version.to_string().into(),
        version,
        record_type: RecordType::Plain,
        expires_at_ms: 0,
        valid_until: Duration::MAX,
    }
}

fn load(cache: &mut Cache, key: &[u8], record: Record) {
    let fill = cache.begin_fill(key);
    cache.complete_fill(key, &fill, &Cached { record: Some(record), as_of: at(1) });
}

#[test]
fn a_put_that_overtakes_a_fill_is_kept() {
    let mut cache = Cache::new(1 << 20);
    let fill = cache.begin_fill(b"a");
    cache.update(b"a", &record(2));
    assert_eq!(cache.get(b"a", at(1)), None);
    cache.complete_fill(b"a", &fill, &Cached { record: Some(record(1)), as_of: at(1) });
    assert_eq!(cache.get(b"a", at(1)).unwrap().record, Some(record(2)));
}

#[test]
fn a_record_is_not_served_once_it_may_have_expired() {
    let mut cache = Cache::new(1 << 20);
    load(&mut cache, b"a", Record { valid_until: at(5), ..record(1) });
    assert_eq!([4, 5].map(|now| cache.get(b"a", at(now)).is_some()), [true, false]);
}

#[test]
fn a_range_delete_removes_exactly_its_keys() {
    let (mut cache, keys) = (Cache::new(1 << 20), [b"a", b"b", b"c", b"d"]);
    keys.into_iter().for_each(|key| load(&mut cache, key, record(1)));
    cache.remove_range(&"b".into(), b"d");
    assert_eq!(keys.map(|key| cache.get(key, at(1)).is_some()), [true, false, false, true]);
    cache.remove_range(&Bytes::new(), b"");
    assert_eq!((cache.len(), cache.bytes), (0, 0));
}

#[test]
fn reads_but_not_writes_protect_a_key_from_eviction() {
    let mut cache = Cache::new(2 * ENTRY_OVERHEAD + 10);
    load(&mut cache, b"a", record(1));
    load(&mut cache, b"b", record(1));
    cache.get(b"a", at(1));
    cache.update(b"b", &record(2));
    load(&mut cache, b"c", record(1));
    assert_eq!([b"a", b"b", b"c"].map(|key| cache.get(key, at(1)).is_some()), [true, false, true]);
}

#[test]
fn a_put_that_is_too_large_to_cache_removes_the_old_value() {
    let mut cache = Cache::new(1 << 20);
    load(&mut cache, b"a", record(1));
    cache.update(b"a", &Record { value: vec![0; MAX_VALUE_BYTES + 1].into(), ..record(2) });
    assert_eq!((cache.get(b"a", at(1)), cache.bytes), (None, 0));
}

type Key = [u8; 1];

/// A cache, the log of a cluster, and the reads in flight between them. A write's version is its time.
struct Model {
    cache: Cache,
    log: Vec<(u64, Key, Option<Record>)>,
    delivered: usize,
    fills: Vec<(Key, Fill, u64)>,
}

impl Model {
    fn state(&self, key: Key, time: u64) -> Option<Record> {
        self.log.iter().rfind(|write| write.1 == key && write.0 <= time)?.2.clone()
    }

    fn step(&mut self, random: &mut ChaCha8Rng, now: u64) {
        let key = [random.random_range(0..3)];
        match random.random_range(0..100) {
            0..20 => self.log.push((now, key, random.random_bool(0.7).then(|| record(now)))),
            20..45 => self.deliver(now),
            45..70 => self.fills.push((key, self.cache.begin_fill(&key), now)),
            70..99 if !self.fills.is_empty() => {
                let (key, fill, sent) = self.fills.swap_remove(random.random_range(0..self.fills.len()));
                let read = Cached { record: self.state(key, random.random_range(sent..=now)), as_of: at(sent) };
                self.cache.complete_fill(&key, &fill, &read);
            }
            99 => {
                self.delivered = self.log.len();
                self.cache.take();
            }
            _ => {}
        }
    }

    fn deliver(&mut self, now: u64) {
        let Some((time, key, record)) = self.log.get(self.delivered) else { return self.cache.advance(at(now)) };
        match record {
            Some(record) => self.cache.update(key, record),
            None => self.cache.remove(key),
        }
        self.cache.advance(at(*time));
        self.delivered += 1;
    }
}

#[test]
fn no_interleaving_of_fills_changes_evictions_and_resyncs_makes_an_entry_older_than_it_claims() {
    let mut hits = 0;
    for seed in 0..1000 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let cache = Cache::new(random.random_range(2 * ENTRY_OVERHEAD..4 * ENTRY_OVERHEAD));
        let mut model = Model { cache, log: Vec::new(), delivered: 0, fills: Vec::new() };
        for now in 1..200 {
            model.step(&mut random, now);
            assert!(model.cache.bytes <= model.cache.capacity);
            for key in [[0], [1], [2]] {
                let Some(hit) = model.cache.get(&key, at(now)) else { continue };
                let was_current = (hit.as_of.as_secs()..=now).any(|time| model.state(key, time) == hit.record);
                assert!(was_current, "seed {seed}, time {now}: {hit:?}");
                hits += 1;
            }
        }
    }
    assert!(hits > 100_000, "{hits}");
}
