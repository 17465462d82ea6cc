//! The compression algorithms of a tier's levels, including those that [`Compression`] cannot name.

use super::{Compression, Profile};

/// Levels of a tier's LSM tree.
const LEVELS: usize = 7;

/// A compression algorithm of data blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// No compression.
    None,
    /// LZ4.
    Lz4,
    /// Snappy. A store that has used it has on-disk format 2, which builds without Snappy refuse to open.
    Snappy,
    /// Zstandard at a level of 1 to 19.
    Zstd(i32),
}

impl From<Compression> for Codec {
    fn from(compression: Compression) -> Self {
        match compression {
            Compression::None => Self::None,
            Compression::Lz4 => Self::Lz4,
            Compression::Zstd(level) => Self::Zstd(level),
        }
    }
}

/// The codecs of one tier. They replace `compression` and `compression_per_level` of its [`Profile`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Codecs {
    default: Codec,
    per_level: Vec<Codec>,
}

impl Codecs {
    /// One codec for all levels.
    #[must_use]
    pub const fn new(default: Codec) -> Self {
        Self { default, per_level: Vec::new() }
    }

    /// Sets the codec of each level, as [`Profile::compression_per_level`] does. Deeper levels repeat the last entry.
    #[must_use]
    pub fn with_levels(self, per_level: impl IntoIterator<Item = Codec>) -> Self {
        Self { per_level: per_level.into_iter().collect(), ..self }
    }

    /// Whether any level uses Snappy.
    #[must_use]
    pub fn uses_snappy(&self) -> bool {
        self.all().any(|codec| codec == Codec::Snappy)
    }

    pub(crate) const fn default_codec(&self) -> Codec {
        self.default
    }

    /// The codec of each of RocksDB's levels; empty if the default applies to all.
    pub(crate) fn levels(&self) -> impl Iterator<Item = Codec> {
        (0..LEVELS).filter_map(|level| self.per_level.get(level).or_else(|| self.per_level.last()).copied())
    }

    /// RocksDB has one Zstandard level for a column family: the first that is named.
    pub(crate) fn zstd_level(&self) -> Option<i32> {
        self.all().find_map(|codec| if let Codec::Zstd(level) = codec { Some(level) } else { None })
    }

    /// For files that wait in level 0 for a compaction, which must be fast to write.
    pub(crate) fn short_lived(&self) -> Self {
        self.with_lz4_for(|codec| matches!(codec, Codec::Zstd(_)))
    }

    /// For exports. Their receiver may be a build without Snappy, or a store that has format 1.
    pub(crate) fn portable(&self) -> Self {
        self.with_lz4_for(|codec| codec == Codec::Snappy)
    }

    /// For values without repetitions, which higher levels search in vain.
    pub(crate) fn fast(&self) -> Self {
        self.map(|codec| if matches!(codec, Codec::Zstd(_)) { Codec::Zstd(1) } else { codec })
    }

    fn with_lz4_for(&self, is_replaced: impl Fn(Codec) -> bool) -> Self {
        self.map(|codec| if is_replaced(codec) { Codec::Lz4 } else { codec })
    }

    fn map(&self, replace: impl Fn(Codec) -> Codec) -> Self {
        Self::new(replace(self.default)).with_levels(self.per_level.iter().copied().map(replace))
    }

    fn all(&self) -> impl Iterator<Item = Codec> {
        self.per_level.iter().copied().chain([self.default])
    }
}

impl From<&Profile> for Codecs {
    fn from(profile: &Profile) -> Self {
        Self::new(profile.compression.into())
            .with_levels(profile.compression_per_level.iter().copied().map(Codec::from))
    }
}
