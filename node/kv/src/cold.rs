//! Reports whether a request's reads were *cold*: served by a slower tier, or by a prefetch from one.
//!
//! Like RocksDB's perf context, the flag is ambient, so the layers between a connection and the reader do not carry it.

use std::cell::Cell;

tokio::task_local! {
    static IS_COLD: Cell<bool>;
}

/// Gives a future its own flag.
pub fn scope<F: Future>(future: F) -> impl Future<Output = F::Output> {
    IS_COLD.scope(Cell::new(false), future)
}

/// Sets the flag if `is_cold`. It has no effect outside a [`scope`].
pub fn note(is_cold: bool) {
    if is_cold {
        IS_COLD.try_with(|flag| flag.set(true)).unwrap_or_default();
    }
}

/// Returns the flag and clears it.
pub fn take() -> bool {
    IS_COLD.try_with(Cell::take).unwrap_or_default()
}
