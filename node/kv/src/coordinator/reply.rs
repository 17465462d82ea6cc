//! The channel between a request and the task of its transaction. The transaction does not commit once the request is dropped.

use std::pin::pin;
use std::sync::{Arc, Weak};

use futures::future::{Either, select};
use thermocline_shard::waits::{self, Stage, Wait, Waits};
use tokio::sync::oneshot;

use super::commit::unended;
use crate::{Result, Router, delay};

pub(super) struct Reply<T> {
    sender: oneshot::Sender<(T, Waits)>,
    caller: Weak<()>,
}

impl<T> Reply<T> {
    /// Also returns the request's end of the channel.
    ///
    /// A transaction shares its task with other requests, queues behind other transactions and reads on other threads. So any
    /// unobserved [delay] on this node counts as one of the request.
    pub(super) fn channel(router: &Router) -> (Self, impl Future<Output = Result<T>>) {
        let ((sender, receiver), caller, delayed) = (oneshot::channel(), Arc::new(()), router.next_delay());
        (Self { sender, caller: Arc::downgrade(&caller) }, async move {
            let (_caller, delayed) = (caller, pin!(delayed));
            let mut wait = Wait::start(Stage::Commit);
            let replied = match select(delayed, receiver).await {
                Either::Left(((), receiver)) => {
                    delay::report().await;
                    receiver.await
                }
                Either::Right((replied, _)) => replied,
            };
            let Ok((value, reported)) = replied else { return Err(unended()) };
            // For the remaining time, it has queued behind other transactions.
            wait.end(reported, Stage::Latch);
            Ok(value)
        })
    }

    /// Lives as long as the request.
    pub(super) fn caller(&self) -> Weak<()> {
        Weak::clone(&self.caller)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.caller.strong_count() == 0
    }

    /// The request also gets the waits of the current task.
    pub(super) fn send(self, value: T) {
        drop(self.sender.send((value, waits::current())));
    }
}
