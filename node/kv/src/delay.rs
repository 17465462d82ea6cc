//! Reports that a request is *delayed*: it waits for a retry, an election or the end of a write stall.
//!
//! Dropping a request's future cancels it. A Redis connection cannot do that whenever its input ends, because a client that has only
//! half-closed it still expects replies. It drops only a delayed request, which its client's later writes could overtake.
//!
//! The flag is ambient, as that of [`cold`](crate::cold) is.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

tokio::task_local! {
    static IS_DELAYED: Cell<bool>;
}

/// Gives a future its own flag.
pub fn scope<F: Future>(future: F) -> impl Future<Output = F::Output> {
    IS_DELAYED.scope(Cell::new(false), future)
}

/// Sets the flag, and yields so that the request's owner can drop it before its next step.
pub async fn report() {
    if IS_DELAYED.try_with(|flag| flag.set(true)).is_ok() {
        tokio::task::yield_now().await;
    }
}

/// Whether the current task runs in a [`scope`].
pub(crate) fn is_observed() -> bool {
    IS_DELAYED.try_with(|_| ()).is_ok()
}

/// Returns the flag and clears it.
pub fn take() -> bool {
    IS_DELAYED.try_with(Cell::take).unwrap_or_default()
}

/// Runs a request in a [`scope`], and calls `on_delay` at its first delay.
pub fn observe<F: Future>(mut request: Pin<&mut F>, on_delay: impl FnOnce()) -> impl Future<Output = F::Output> {
    let mut on_delay = Some(on_delay);
    scope(poll_fn(move |context| {
        let polled = request.as_mut().poll(context);
        if let Some(on_delay) = on_delay.take_if(|_| take()) {
            on_delay();
        }
        polled
    }))
}
