//! Requests and responses in both directions over one connection, as length-prefixed frames.
//!
//! Callers encode their requests straight into the send buffer of a `Link`. One task per connection, the [`driver`], reads the
//! socket, runs the peer's requests and writes that buffer. So a burst of requests and responses costs one system call.

mod codec;
pub mod driver;
mod hello;
mod link;
mod outbox;
#[cfg(test)]
mod tests;

use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use self::codec::Method;
pub use self::driver::Handler;
pub(crate) use self::hello::Hello;
pub use self::hello::PREFACE;
pub(crate) use self::link::{Event, Link, MAX_REQUESTS, Responder};

/// A connection: TCP or a tunnel, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}
