//! The sampled accesses of a short time. Decayed rates cannot show one: they span hours, and include other replicas' digests.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use super::event::{AccessEvent, AccessKind};

const MAX_WINDOWS: usize = 8;
const MAX_SAMPLE_BYTES: usize = 256 << 10;

/// Collects accesses until it is dropped.
#[derive(Debug)]
pub struct HeatWindow(Arc<Mutex<Samples>>);

/// Reads and writes are sampled apart, so that a flood of one does not hide the other.
#[derive(Debug)]
struct Samples {
    reads: Sample,
    writes: Sample,
    random: ChaCha8Rng,
}

/// A Bernoulli sample whose probability halves whenever it is full.
#[derive(Debug, Default)]
struct Sample {
    events: Vec<AccessEvent>,
    bytes: usize,
    halvings: u32,
}

/// The open windows of a store.
#[derive(Debug, Default)]
pub(super) struct Windows(Mutex<Vec<Weak<Mutex<Samples>>>>);

impl Windows {
    /// Returns `None` if too many are open.
    pub(super) fn open(&self, seed: u64) -> Option<HeatWindow> {
        let mut open = self.0.lock();
        open.retain(|window| window.strong_count() > 0);
        if open.len() >= MAX_WINDOWS {
            return None;
        }
        let random = ChaCha8Rng::seed_from_u64(seed);
        let samples = Arc::new(Mutex::new(Samples { reads: Sample::default(), writes: Sample::default(), random }));
        open.push(Arc::downgrade(&samples));
        Some(HeatWindow(samples))
    }

    pub(super) fn offer(&self, events: &[AccessEvent]) {
        for window in self.0.lock().iter().filter_map(Weak::upgrade) {
            let mut samples = window.lock();
            let Samples { reads, writes, random } = &mut *samples;
            for event in events {
                match event.kind {
                    AccessKind::Read(_) => reads.offer(event, random),
                    AccessKind::Write => writes.offer(event, random),
                }
            }
        }
    }
}

impl HeatWindow {
    pub(super) fn into_events(self) -> Vec<AccessEvent> {
        let mut samples = self.0.lock();
        let (reads, writes) = (std::mem::take(&mut samples.reads), std::mem::take(&mut samples.writes));
        reads.into_events().chain(writes.into_events()).collect()
    }
}

impl Sample {
    fn offer(&mut self, event: &AccessEvent, random: &mut ChaCha8Rng) {
        if random.random::<u32>().trailing_zeros() < self.halvings {
            return;
        }
        self.bytes += cost(event);
        self.events.push(event.clone());
        while self.bytes > MAX_SAMPLE_BYTES {
            self.halvings += 1;
            self.events.retain(|_| random.random::<bool>());
            self.bytes = self.events.iter().map(cost).sum();
        }
    }

    fn into_events(self) -> impl Iterator<Item = AccessEvent> {
        let scale = 2_u32.saturating_pow(self.halvings);
        self.events.into_iter().map(move |event| AccessEvent { weight: event.weight.saturating_mul(scale), ..event })
    }
}

fn cost(event: &AccessEvent) -> usize {
    size_of::<AccessEvent>() + event.key.len()
}

#[cfg(test)]
mod tests {
    use super::super::event::ServedBy;
    use super::*;

    fn event(kind: AccessKind) -> AccessEvent {
        AccessEvent { key: vec![0; 16].into(), bytes: 1, kind, weight: 8 }
    }

    #[test]
    fn a_flood_of_reads_is_thinned_and_keeps_its_total_and_the_writes() {
        let windows = Windows::default();
        let window = windows.open(7).unwrap();
        windows.offer(&[event(AccessKind::Write)]);
        let flood = vec![event(AccessKind::Read(ServedBy::Cache)); 100_000];
        windows.offer(&flood);
        let mut events = window.into_events();
        assert_eq!(events.pop(), Some(event(AccessKind::Write)));
        assert!(events.iter().map(cost).sum::<usize>() <= MAX_SAMPLE_BYTES);
        let reads: u32 = events.iter().map(|event| event.weight).sum();
        assert!(reads.abs_diff(800_000) < 80_000, "{reads}");
    }

    #[test]
    fn a_dropped_window_makes_room_for_another() {
        let windows = Windows::default();
        let open: Vec<_> = (0..MAX_WINDOWS).map(|_| windows.open(7).unwrap()).collect();
        assert!(windows.open(7).is_none());
        drop(open);
        assert!(windows.open(7).is_some());
    }
}
