//! Connections to the other nodes: gRPC channels, the framed mesh, and relays around broken links.

mod feature_service;
mod lane;
mod lines;
mod mesh;
mod relay;
mod routes;
mod tcp;
mod tunnel;

pub use feature_service::FeaturesService;
pub(crate) use feature_service::supported_by;
pub(crate) use lane::Lane;
pub use lines::{LineError, Lines, PeerPath, RedisPeer};
pub(crate) use lines::{PeerChannel, PeerClient, within};
pub use mesh::Mesh;
pub use relay::RelayService;
pub(crate) use routes::with_ip;
