//! The connections of a listener: accepting them, limiting their number, and evicting idle ones at the limit.
//!
//! [`Acceptor`] knows no protocol. It hands each [`Connection`] to a function that serves it in the connection's own task
//! ([`protocols`]), so a transport such as TLS wraps the stream there and its handshake delays no other client.

mod acceptor;
mod activity;
mod corked;
mod eviction;
pub(super) mod protocols;
pub(super) mod redis;
mod stream;
#[cfg(test)]
mod tests;

pub(super) use acceptor::Acceptor;
pub(super) use eviction::Timeouts;
pub(super) use stream::Connection;
