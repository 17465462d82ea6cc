//! The meta shard's records, and routing by its index of shards.

mod directory;
pub(crate) mod publishing;
mod routing;
pub(crate) mod sweeping;

pub(crate) use directory::own_key;
pub use directory::{Directory, DirectoryError};
pub use routing::Router;
