//! This node's record of its cluster: the members, their features and links, and the fenced nodes. It uses no network.

pub(crate) mod book;
pub(crate) mod features;
mod fence;
mod links;
mod rtt;

pub use book::{Book, BookError, NodeEntry};
pub(crate) use book::{META_INDEX_BITS, entry, message};
pub use features::{Feature, NotEnabled};
pub(crate) use features::{FeatureNames, supported};
pub use fence::Fence;
pub(crate) use fence::SENDER_METADATA;
pub use rtt::RoundTrips;
