//! Limits on one program. Replicas must agree on them, so changing one needs a new program version.

pub(crate) const MAX_KEY_BYTES: usize = 4 << 10;
pub(crate) const MAX_VALUE_BYTES: usize = 8 << 20;
pub(crate) const MAX_ELEMENTS: usize = u32::MAX as usize;
pub(crate) const MAX_REPLY_BYTES: usize = 64 << 20;
pub(crate) const MAX_CHANGE_BYTES: usize = 32 << 20;
/// Added to the size of each changed record, which bounds their number too.
pub(crate) const CHANGE_OVERHEAD_BYTES: usize = 96;
/// The data that one command may keep in memory, counting [`HELD_OVERHEAD_BYTES`] for each element.
pub(crate) const MAX_HELD_BYTES: usize = 48 << 20;
pub(crate) const HELD_OVERHEAD_BYTES: usize = 160;
/// Work is counted in steps: one per element visited, and one per [`BYTES_PER_STEP`] bytes read or compared.
pub(crate) const MAX_STEPS: usize = 2_000_000;
pub(crate) const BYTES_PER_STEP: usize = 128;
/// A collection with more elements than this moves them to element records.
pub(crate) const MAX_INLINE_ELEMENTS: usize = 128;
/// A collection with more bytes than this moves them to element records.
pub(crate) const MAX_INLINE_BYTES: usize = 8 << 10;
/// Keeps a collection that cannot have element records readable within [`MAX_HELD_BYTES`].
pub(crate) const MAX_UNSPILLED_ELEMENTS: usize = 1 << 16;
