//! Pure functions from the text of a contract to its outline. None of them keeps a description, a comment or a message.

pub mod crd;
pub mod helm;
pub mod help;
pub mod json;
pub mod metrics;
pub mod proto;
mod schema;
