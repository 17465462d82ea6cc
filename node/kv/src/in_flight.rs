//! A few futures that one task runs concurrently.
//!
//! `FuturesUnordered` wakes its own task whenever it has polled all its futures, which costs a short request a further poll and may
//! wake an idle worker. This set polls every future at each wake-up instead, so it must stay small.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

pub(crate) struct InFlight<F>(Vec<Pin<Box<F>>>);

impl<F: Future> InFlight<F> {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn push(&mut self, future: F) {
        self.0.push(Box::pin(future));
    }

    /// The output of the oldest future that is ready. `None` if the set is empty.
    pub(crate) async fn next(&mut self) -> Option<F::Output> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        for index in 0..self.0.len() {
            if let Poll::Ready(output) = self.0[index].as_mut().poll(context) {
                drop(self.0.remove(index));
                return Poll::Ready(Some(output));
            }
        }
        if self.0.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_pending_future_holds_back_no_other() {
        let mut running = InFlight::new();
        let [first, second] = [(); 2].map(|()| {
            let (sender, receiver) = oneshot::channel();
            running.push(receiver);
            sender
        });
        for (sender, value) in [(second, 2), (first, 1)] {
            assert_eq!(running.next().now_or_never(), None);
            sender.send(value).unwrap();
            assert_eq!(running.next().now_or_never(), Some(Some(Ok(value))));
        }
        assert_eq!(running.next().now_or_never(), Some(None));
    }
}
