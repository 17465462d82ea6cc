//! Kotlin bindings of the mobile store. UniFFI copies the doc comments into the generated source, so they use Kotlin's names.
#![cfg(feature = "bindings")]

mod conflict;
mod error;
mod records;
mod remote;
mod store;

uniffi::setup_scaffolding!();
