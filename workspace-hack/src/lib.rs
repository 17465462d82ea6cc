//! Gives shared dependencies the same features in every build of the programs.
//!
//! Cargo unifies features over the selected packages. Without this crate, adding the `authority` feature or the benchmarks to a
//! build would change crates as low as `tracing` and `zstd-sys`, and recompile everything above them, RocksDB included.
//! Only the node depends on it, so users of the libraries do not pay for it.
