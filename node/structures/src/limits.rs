//! Limits on one program. Replicas must agree on them, so changing one needs a new program version.

pub(crate) const MAX_KEY_BYTES: usize = 4 << 10;
pub(crate) const MAX_VALUE_BYTES: usize = 8 << 20;
pub(crate) const MAX_ELEMENTS: usize = u32::MAX as usize;
pub(crate) const MAX_REPLY_BYTES: usize = 64 << 20;
/// The messages and wake-ups of a program, counting [`CHANGE_OVERHEAD_BYTES`] for each.
pub(crate) const MAX_ENVELOPE_BYTES: usize = 12 << 20;
/// Added to the size of each changed record, which bounds their number too.
pub(crate) const CHANGE_OVERHEAD_BYTES: usize = 96;
/// Added to the size of each element that a command holds in memory.
pub(crate) const HELD_OVERHEAD_BYTES: usize = 160;
/// Work is counted in steps: one per element visited, and one per [`BYTES_PER_STEP`] bytes read or compared.
pub(crate) const MAX_STEPS: usize = 2_000_000;
pub(crate) const BYTES_PER_STEP: usize = 128;
/// Bytes that are only copied in memory count this many times less.
pub(crate) const COPY_DISCOUNT: usize = 32;
/// A collection with more elements than this moves them to element records.
pub(crate) const MAX_INLINE_ELEMENTS: usize = 128;
/// The same for a hash in version 3. Around this length, finding many fields in a head costs as much as reading their records.
pub(crate) const MAX_INLINE_FIELDS: usize = 512;
/// A collection with more bytes than this moves them to element records.
pub(crate) const MAX_INLINE_BYTES: usize = 8 << 10;
/// Keeps a collection that cannot have element records readable within [`Budget::held_bytes`].
pub(crate) const MAX_UNSPILLED_ELEMENTS: usize = 1 << 16;
const MAX_SCALE: u8 = 4;

/// The limits that depend on a program's version and scale.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub change_bytes: usize,
    /// The data that one command may keep in memory.
    pub held_bytes: usize,
    pub steps: usize,
}

impl Budget {
    pub(crate) const V1: Self = Self { change_bytes: 32 << 20, held_bytes: 48 << 20, steps: MAX_STEPS };

    pub(crate) fn v2(scale: u8) -> Self {
        let scale = usize::from(scale.clamp(1, MAX_SCALE));
        Self { change_bytes: scale * (32 << 20), held_bytes: scale * (64 << 20), steps: scale * MAX_STEPS }
    }
}
