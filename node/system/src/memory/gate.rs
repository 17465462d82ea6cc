//! Holds back large allocations near the memory limit until the governor has evicted rows for them.
//!
//! This code runs inside the global allocator, so it must not allocate or panic. It uses the locks of `std`, because those of
//! `parking_lot` allocate. The caller may hold any lock, so it leaves the eviction to the governor and waits with a timeout.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tikv_jemallocator::Jemalloc;

use crate::allocator;

/// Allocations up to this size, which include the row cache's segments, bypass the gate.
const MAX_SMALL_BYTES: usize = 64 << 10;
const MAX_WAIT: Duration = Duration::from_millis(100);
/// A ceiling that admits everything.
pub(super) const OPEN: u64 = u64::MAX;

static GATE: OnceLock<Arc<Gate>> = OnceLock::new();

thread_local! {
    static IS_GOVERNOR: Cell<bool> = const { Cell::new(false) };
}

/// jemalloc behind the gate. Internal to Thermocline.
#[derive(Debug)]
pub struct GatedAllocator;

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[allow(unsafe_code)]
impl GatedAllocator {
    /// C++'s `operator new[]` behind the gate, for a program to export as `_Znam`. RocksDB allocates its buffers with it.
    #[doc(hidden)]
    #[inline]
    pub fn new_array(bytes: usize) -> *mut u8 {
        // SAFETY: this is `operator new`, which takes any size, and throws if it fails. The default `operator new[]` only calls it.
        unsafe extern "C-unwind" {
            #[link_name = "_Znwm"]
            safe fn operator_new(bytes: usize) -> *mut u8;
        }
        before_allocation(bytes);
        operator_new(bytes)
    }
}

// SAFETY: every call goes to jemalloc unchanged, and `before_allocation` neither allocates nor unwinds.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for GatedAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        before_allocation(layout.size());
        unsafe { Jemalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        before_allocation(layout.size());
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // A block that moves exists twice for a moment.
        before_allocation(new_size);
        unsafe { Jemalloc.realloc(block, layout, new_size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { Jemalloc.dealloc(block, layout) }
    }
}

#[inline]
fn before_allocation(bytes: usize) {
    if bytes > MAX_SMALL_BYTES {
        before_large_allocation(bytes as u64);
    }
}

#[cold]
#[inline(never)]
fn before_large_allocation(bytes: u64) {
    if let Some(gate) = GATE.get().filter(|_| !IS_GOVERNOR.get()) {
        gate.admit(bytes, MAX_WAIT);
    }
}

/// The governor serves the waiting allocations in batches.
#[derive(Default)]
struct Queue {
    /// The size of the next batch.
    bytes: u64,
    batches_taken: u64,
    batches_served: u64,
}

pub(super) struct Gate {
    statm: File,
    /// The resident size is read once for this many allocated bytes.
    check_every: u64,
    unchecked: AtomicU64,
    /// An allocation waits if it would take the resident size past this.
    ceiling: AtomicU64,
    queue: Mutex<Queue>,
    queued: Condvar,
    served: Condvar,
}

impl Gate {
    pub(super) fn new(statm: File, check_every: u64) -> Self {
        Self {
            statm,
            check_every,
            unchecked: AtomicU64::new(0),
            ceiling: AtomicU64::new(OPEN),
            queue: Mutex::default(),
            queued: Condvar::new(),
            served: Condvar::new(),
        }
    }

    /// Applies the gate to all other threads, unless the process already has one.
    pub(super) fn install(self: &Arc<Self>) {
        IS_GOVERNOR.set(true);
        GATE.get_or_init(|| Arc::clone(self));
    }

    pub(super) fn set_ceiling(&self, bytes: u64) {
        self.ceiling.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn resident_bytes(&self) -> Option<u64> {
        let mut buffer = [0_u8; 160];
        let len = self.statm.read_at(&mut buffer, 0).ok()?;
        let pages: u64 = std::str::from_utf8(buffer.get(..len)?).ok()?.split(' ').nth(1)?.parse().ok()?;
        pages.checked_mul(allocator::page_bytes())
    }

    /// Releases the previous batch and waits for the next. Returns its bytes, or 0 after the timeout.
    pub(super) fn next_batch(&self, timeout: Duration) -> u64 {
        let mut queue = self.lock();
        if queue.batches_served < queue.batches_taken {
            queue.batches_served = queue.batches_taken;
            self.served.notify_all();
        }
        let waited = self.queued.wait_timeout_while(queue, timeout, |queue| queue.bytes == 0);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let bytes = std::mem::take(&mut queue.bytes);
        queue.batches_taken += u64::from(bytes > 0);
        bytes
    }

    fn admit(&self, bytes: u64, timeout: Duration) {
        let ceiling = self.ceiling.load(Ordering::Relaxed);
        if ceiling == OPEN
            || self.unchecked.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes) < self.check_every
        {
            return;
        }
        if self.resident_bytes().is_none_or(|resident| resident.saturating_add(bytes) <= ceiling) {
            // Only here, so that every large allocation is checked while memory is short.
            self.unchecked.store(0, Ordering::Relaxed);
            return;
        }
        let mut queue = self.lock();
        queue.bytes = queue.bytes.saturating_add(bytes);
        let batch = queue.batches_taken + 1;
        self.queued.notify_one();
        drop(self.served.wait_timeout_while(queue, timeout, |queue| queue.batches_served < batch));
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    /// Checks every 100 bytes.
    fn gate_with_room(bytes: u64) -> Gate {
        let mut statm = tempfile::tempfile().unwrap();
        statm.write_all(b"9 1 0").unwrap();
        let gate = Gate::new(statm, 100);
        gate.set_ceiling(allocator::page_bytes() + bytes);
        gate
    }

    fn queued_bytes(gate: &Gate, bytes: u64) -> u64 {
        gate.admit(bytes, Duration::ZERO);
        gate.next_batch(Duration::ZERO)
    }

    #[test]
    fn only_allocations_past_the_ceiling_wake_the_governor() {
        let gate = gate_with_room(500);
        assert_eq!([500, 501].map(|bytes| queued_bytes(&gate, bytes)), [0, 501]);
        gate.set_ceiling(OPEN);
        assert_eq!(queued_bytes(&gate, 501), 0);
    }

    #[test]
    fn allocations_add_up_to_a_check_and_are_all_checked_while_memory_is_short() {
        let gate = gate_with_room(0);
        assert_eq!([40; 4].map(|bytes| queued_bytes(&gate, bytes)), [0, 0, 40, 40]);
    }

    #[cfg(all(target_os = "linux", target_pointer_width = "64"))]
    #[test]
    fn the_buffers_of_rocksdb_wait_too() {
        use thermocline_engine::{Durability, Engine, EngineOptions, Environment, Medium, TierSpec};

        // SAFETY: as in the node's `main.rs`.
        #[allow(unsafe_code)]
        #[unsafe(export_name = "_Znam")]
        extern "C-unwind" fn new_array(bytes: usize) -> *mut u8 {
            GatedAllocator::new_array(bytes)
        }

        let (directory, gate) = (tempfile::tempdir().unwrap(), Arc::new(gate_with_room(0)));
        let tier = TierSpec::new("hot", 0, Medium::Nvme, directory.path(), 1 << 30);
        let engine = Engine::open(EngineOptions::new(vec![tier], 64 << 20), Environment::system(1)).unwrap();
        gate.install();
        std::thread::scope(|scope| {
            scope.spawn(|| engine.put(b"key", &vec![0; 1 << 20], Durability::Wal).unwrap());
        });
        gate.set_ceiling(OPEN);
        assert!(gate.next_batch(Duration::ZERO) >= 1 << 20);
    }

    #[test]
    fn an_allocation_waits_until_its_batch_is_served() {
        let gate = gate_with_room(0);
        std::thread::scope(|scope| {
            let allocation = scope.spawn(|| gate.admit(700, LONG));
            assert_eq!(gate.next_batch(LONG), 700);
            std::thread::sleep(Duration::from_millis(20));
            assert!(!allocation.is_finished());
            assert_eq!(gate.next_batch(Duration::ZERO), 0);
        });
    }
}
