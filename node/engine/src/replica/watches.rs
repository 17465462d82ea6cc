//! The keys that replicas write in a range while it is being [patched](super::patch).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::range::KeyRange;

/// A watch lasts for one call to a peer.
const MAX_KEYS: usize = 16_384;

/// Collects the written keys of a range until it is dropped.
#[derive(Debug)]
pub(super) struct Watch {
    pub(super) range: KeyRange,
    written: Mutex<Option<BTreeSet<Vec<u8>>>>,
}

impl Watch {
    /// Ends the watch. `None` if the keys are unknown: there were too many, or a range operation has changed some.
    pub(super) fn take_written(&self) -> Option<BTreeSet<Vec<u8>>> {
        self.written.lock().take()
    }
}

/// The watches of a store.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// Spares the writes of an intact store the lock.
    is_watching: AtomicBool,
    open: Mutex<Vec<Weak<Watch>>>,
}

impl Watches {
    pub(super) fn begin(&self, range: KeyRange) -> Arc<Watch> {
        let watch = Arc::new(Watch { range, written: Mutex::new(Some(BTreeSet::new())) });
        let mut open = self.open.lock();
        open.retain(|watch| watch.strong_count() > 0);
        open.push(Arc::downgrade(&watch));
        self.is_watching.store(true, Ordering::SeqCst);
        watch
    }

    /// Call it under the key's stripe.
    pub(super) fn note(&self, key: &[u8]) {
        self.for_each(|watch| {
            if watch.range.contains(key) {
                watch.written.lock().take_if(|keys| keys.insert(key.to_vec()) && keys.len() > MAX_KEYS);
            }
        });
    }

    /// Call it behind the range's fence, or under all stripes.
    pub(super) fn note_range(&self, range: &KeyRange) {
        self.for_each(|watch| {
            if watch.range.overlaps(range) {
                watch.take_written();
            }
        });
    }

    fn for_each(&self, visit: impl Fn(&Watch)) {
        if self.is_watching.load(Ordering::SeqCst) {
            let mut open = self.open.lock();
            open.retain(|watch| watch.upgrade().inspect(|watch| visit(watch)).is_some());
            self.is_watching.store(!open.is_empty(), Ordering::SeqCst);
        }
    }
}
