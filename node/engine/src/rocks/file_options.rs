//! The options of the SST files that the engine writes itself.

use std::path::Path;
use std::sync::Arc;

use rocksdb::{Cache, Options};

use super::shape::Shape;
use super::tuning;
use crate::error::Result;
use crate::tier::{Codecs, Profile};

/// The bytes of values that [`is_repetitive`] reads.
pub(crate) const REPETITION_SAMPLE_BYTES: usize = 32 << 10;
const SMALLEST_SAMPLE: usize = 4 << 10;

/// Whether a dictionary or a higher level may compress such values better. LZ4 tells, because it removes only repetitions.
/// A sample that is too small counts as repetitive.
pub(crate) fn is_repetitive<'a>(values: impl Iterator<Item = &'a [u8]>) -> bool {
    let sample: Vec<u8> = values.flatten().copied().take(REPETITION_SAMPLE_BYTES).collect();
    sample.len() < SMALLEST_SAMPLE || lz4_flex::block::compress(&sample).len() < sample.len() * 9 / 10
}

/// The options of one tier's files, by purpose.
pub(super) struct FileOptions {
    /// Files that are ingested to stay.
    pub(super) lasting: Arc<Options>,
    /// Files that wait in level 0 for a compaction.
    pub(super) short_lived: Arc<Options>,
    /// Files that another store ingests.
    pub(super) exported: Arc<Options>,
    /// Loaded or exported files whose values are not [repetitive](is_repetitive).
    pub(super) fast: Arc<Options>,
}

impl FileOptions {
    pub(super) fn of(profile: &Profile, codecs: &Codecs, shape: &Shape, data: &Path, cache: &Cache) -> Result<Self> {
        let options =
            |profile: &Profile, codecs: &Codecs| tuning::tier(profile, codecs, shape, data, cache).map(Arc::new);
        Ok(Self {
            lasting: options(profile, codecs)?,
            short_lived: options(&profile.short_lived(), &codecs.short_lived())?,
            exported: options(profile, &codecs.portable())?,
            fast: options(&Profile { dictionary_bytes: 0, ..profile.clone() }, &codecs.portable().fast())?,
        })
    }
}
