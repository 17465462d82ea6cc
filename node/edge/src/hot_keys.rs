//! The most read keys, by Misra-Gries counters over two consecutive windows. Pure.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1::EdgeHotKey;

/// A count is too low by at most the window's reads divided by this.
const COUNTERS: usize = 1024;
const WINDOW_SECONDS: u64 = 10;

#[derive(Default)]
pub(crate) struct HotKeys {
    window: u64,
    current: HashMap<Bytes, u64>,
    previous: HashMap<Bytes, u64>,
}

impl HotKeys {
    pub(crate) fn count(&mut self, key: &[u8], now: Duration) {
        self.rotate(now);
        if let Some(count) = self.current.get_mut(key) {
            *count += 1;
        } else if self.current.len() < COUNTERS {
            self.current.insert(Bytes::copy_from_slice(key), 1);
        } else {
            self.current.retain(|_, count| {
                *count -= 1;
                *count > 0
            });
        }
    }

    pub(crate) fn hottest(&mut self, limit: usize, now: Duration) -> Vec<EdgeHotKey> {
        self.rotate(now);
        let mut counts = self.previous.clone();
        for (key, count) in &self.current {
            *counts.entry(key.clone()).or_default() += count;
        }
        let mut counts: Vec<_> = counts.into_iter().map(|(key, count)| (Reverse(count), key)).collect();
        counts.sort_unstable();
        let seconds = (now.as_secs_f64() - (self.window.saturating_sub(1) * WINDOW_SECONDS) as f64).max(1.0);
        let hottest = counts.into_iter().take(limit);
        hottest.map(|(Reverse(count), key)| EdgeHotKey { key, reads_per_second: count as f64 / seconds }).collect()
    }

    fn rotate(&mut self, now: Duration) {
        let window = self.window.max(now.as_secs() / WINDOW_SECONDS);
        for _ in (self.window..window).take(2) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.window = window;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_stands_out_among_more_keys_than_counters_and_then_cools() {
        let mut keys = HotKeys::default();
        for read in 0..20_000_u64 {
            let key = if read % 10 == 0 { 0 } else { read };
            keys.count(&key.to_be_bytes(), Duration::from_millis(read));
            assert!(keys.current.len() <= COUNTERS);
        }
        let hottest = keys.hottest(1, Duration::from_secs(20)).remove(0);
        assert_eq!(hottest.key[..], [0; 8]);
        assert!((99.0..=100.0).contains(&hottest.reads_per_second), "{hottest:?}");
        assert!(keys.hottest(1, Duration::from_secs(30)).is_empty());
    }
}
