//! Concurrency control between readers, writers, tier moves and range operations.

pub(crate) mod readers;

use std::sync::Arc;

use parking_lot::Mutex;

use self::readers::Readers;
use crate::lease::{Fences, Leases};
use crate::stripes::{Stripes, WRITING};

/// The locks on keys and ranges.
pub(crate) struct Locks {
    pub(crate) stripes: Stripes,
    pub(crate) readers: Readers,
    pub(crate) leases: Arc<Leases>,
    pub(crate) fences: Fences,
    /// The ranges that a load is writing to slower tiers. They count as being written, but refuse no writer.
    pub(crate) loading: Fences,
    /// Held while a checkpoint captures the tiers one by one, and by a range delete, which changes them all.
    pub(crate) tier_capture: Mutex<()>,
}

impl Locks {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self {
            stripes: Stripes::new(),
            readers: Readers::default(),
            leases,
            fences: Fences::default(),
            loading: Fences::default(),
            tier_capture: Mutex::new(()),
        }
    }

    pub(crate) fn last_written(&self, key: &[u8]) -> u64 {
        // In this order: a fence stamps every stripe before it is removed.
        if self.fences.covers(key) || self.loading.covers(key) {
            return WRITING;
        }
        self.stripes.last_written(Stripes::of(key))
    }
}
