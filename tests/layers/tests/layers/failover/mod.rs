//! Clients during failovers.

mod once;
