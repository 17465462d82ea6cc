//! Clients during failovers.

mod once;
mod order;
mod watch;
