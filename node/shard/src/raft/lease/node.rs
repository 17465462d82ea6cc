//! The lease setting and the read counters of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Whether a node's leaders use leases; at first they do not. Its followers grant them either way, so nodes may differ in this.
/// Clones share it. Internal to Thermocline's crates.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Leases(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_enabled: AtomicBool,
    lease_reads: AtomicU64,
    quorum_reads: AtomicU64,
}

impl Leases {
    /// Leases may be enabled only if every node of the cluster grants them.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.0.is_enabled.store(is_enabled, Ordering::SeqCst);
    }

    /// Whether leaders use leases.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::SeqCst)
    }

    /// The leader reads that a lease has confirmed, up to one heartbeat interval ago.
    #[must_use]
    pub fn lease_reads(&self) -> u64 {
        self.0.lease_reads.load(Ordering::Relaxed)
    }

    /// The leader reads that a quorum has confirmed.
    #[must_use]
    pub fn quorum_reads(&self) -> u64 {
        self.0.quorum_reads.load(Ordering::Relaxed)
    }

    pub(super) fn add_lease_reads(&self, count: u64) {
        self.0.lease_reads.fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn add_quorum_read(&self) {
        self.0.quorum_reads.fetch_add(1, Ordering::Relaxed);
    }
}
