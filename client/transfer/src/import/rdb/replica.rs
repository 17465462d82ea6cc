//! What a replica needs from the load of its primary's snapshot.

use bytes::Bytes;

/// Deadlines at the source: of a hash field, or else of the key itself.
pub(in crate::import) type Deadlines = Vec<(Option<Bytes>, u64)>;

/// A key that is about to be written.
pub(in crate::import) struct Loaded {
    pub database: u8,
    /// It includes the prefix.
    pub name: Bytes,
    pub deadlines: Deadlines,
    /// The deadlines before this one are postponed to it.
    pub earliest_ms: u64,
}

/// Places and records the contents of a snapshot. It also gets the keys that have expired, because only the primary deletes them.
pub(in crate::import) trait Replica {
    /// The number in the cluster of one of the source's databases. `None` leaves it out, without a warning.
    fn database(&self, source: u64) -> Option<u64>;

    /// The earliest deadline that the next key may be written with.
    fn earliest_deadline_ms(&self) -> u64;

    fn record(&mut self, key: Loaded) -> std::io::Result<()>;

    fn add_library(&mut self, source: Bytes);
}
