//! The edge cache: bounded-staleness reads from memory, in front of the Active layer.
//!
//! [`Edge`] serves stale reads from its cache and fills it on a miss. [`Edge::follow`] keeps the cache fresh from the change feed.
//! [`Upstream`] carries these and all other requests to the Active layer.
//!
//! The crate checks no permissions. The server does that before it calls in here.

mod cache;
mod clock;
mod edge;
mod feed;
mod hot_keys;
mod reads;
mod upstream;

pub use clock::Clock;
pub use edge::{Edge, Invalidation, Statistics};
pub use feed::FEED_METADATA;
pub use upstream::{Connection, Lease, Traffic, Upstream, UpstreamError, client_error};
