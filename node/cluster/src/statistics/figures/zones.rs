//! Where those are who use a shard: what they ask for, counted by the zone that they say they are in.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;

use super::rate::Rate;

/// Zones that are told apart. A cluster has a few; clients may say anything.
const MOST: usize = 16;
/// A longer name is none.
const NAME_BYTES: usize = 64;
/// Who asks for less a second makes room for another zone: it would be told as nothing.
const LEAST: f64 = 0.05;

/// The zones that a shard is used from.
#[derive(Debug, Default)]
pub(super) struct Zones(RwLock<Vec<Zone>>);

#[derive(Debug)]
struct Zone {
    name: String,
    asked: AtomicU64,
    rate: Rate,
}

impl Zones {
    /// So many keys were asked for from a zone; one without a name is not counted.
    pub(super) fn note(&self, name: &[u8], keys: u64) {
        if name.is_empty() || name.len() > NAME_BYTES {
            return;
        }
        let known = self.0.read();
        if count(&known, name, keys) || known.len() >= MOST {
            return;
        }
        drop(known);
        let Ok(name) = std::str::from_utf8(name) else { return };
        let mut known = self.0.write();
        // Another request from there may have come first.
        if !count(&known, name.as_bytes(), keys) && known.len() < MOST {
            known.push(Zone { name: name.to_owned(), asked: AtomicU64::new(keys), rate: Rate::default() });
        }
    }

    /// The counters are looked at, `since` after the last time.
    pub(super) fn advance(&self, since: Duration) {
        self.0.write().retain_mut(|zone| {
            zone.rate.advance(*zone.asked.get_mut(), since);
            zone.rate.per_second() >= LEAST
        });
    }

    /// Keys a second by zone.
    pub(super) fn rates(&self) -> Vec<(String, f64)> {
        self.0.read().iter().map(|zone| (zone.name.clone(), zone.rate.per_second())).collect()
    }
}

/// Counts for a zone that is known; whether it is.
fn count(known: &[Zone], name: &[u8], keys: u64) -> bool {
    let found = known.iter().find(|zone| zone.name.as_bytes() == name);
    if let Some(zone) = found {
        zone.asked.fetch_add(keys, Ordering::Relaxed);
    }
    found.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked_for(zones: &Zones, seconds: u32, each: &[(&str, u64)]) {
        for _ in 0..seconds {
            each.iter().for_each(|(zone, keys)| zones.note(zone.as_bytes(), *keys));
            zones.advance(Duration::from_secs(1));
        }
    }

    #[test]
    fn requests_count_for_the_zone_that_they_come_from_until_none_come_any_more() {
        let zones = Zones::default();
        asked_for(&zones, 100, &[("a", 90), ("b", 10), ("", 1000)]);
        let rates = zones.rates();
        assert_eq!(rates.iter().map(|(zone, _)| zone.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert!((rates[0].1 - 90.0).abs() < 0.1 && (rates[1].1 - 10.0).abs() < 0.1, "{rates:?}");
        asked_for(&zones, 100, &[("b", 10)]);
        assert_eq!(zones.rates().iter().map(|(zone, _)| zone.as_str()).collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn zones_are_bounded_in_number_and_length_and_one_that_is_gone_makes_room() {
        let zones = Zones::default();
        zones.note(&[b'x'; NAME_BYTES + 1], 100);
        zones.note(&[0xff], 100);
        assert!(zones.rates().is_empty());
        (0..1000).for_each(|number| zones.note(format!("zone-{number}").as_bytes(), 100));
        asked_for(&zones, 1, &[("late", 100)]);
        assert_eq!(zones.rates().len(), MOST);
        asked_for(&zones, 100, &[("late", 100)]);
        assert_eq!(zones.rates().iter().map(|(zone, _)| zone.as_str()).collect::<Vec<_>>(), ["late"]);
    }
}
