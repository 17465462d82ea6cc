//! The sizes, request rates and record counts of this node's shards.

pub(crate) mod counts;
pub(crate) mod figures;

pub(crate) use counts::Counts;
pub use figures::{Figures, Named, SplitKey};
