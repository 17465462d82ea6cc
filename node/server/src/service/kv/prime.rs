//! Sends the headers of a short response stream together with its first message.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};

/// The headers are sent by themselves after this long.
const MAX_WAIT: Duration = Duration::from_millis(10);

/// Waits for the stream's first message. tonic sends the headers when a handler returns, which would otherwise cost a packet and a
/// wake-up of the client.
pub(super) async fn primed<T: Send + 'static>(mut responses: BoxStream<'static, T>) -> BoxStream<'static, T> {
    match tokio::time::timeout(MAX_WAIT, responses.next()).await {
        Ok(Some(first)) => stream::iter([first]).chain(responses).boxed(),
        Ok(None) => stream::empty().boxed(),
        Err(_elapsed) => responses,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_is_bounded_and_loses_no_message() {
        for delay in [MAX_WAIT / 2, MAX_WAIT * 5] {
            let delayed = stream::iter([1, 2]).then(move |message| async move {
                sleep(delay).await;
                message
            });
            let begun = Instant::now();
            let responses = primed(delayed.boxed()).await;
            assert_eq!(begun.elapsed(), delay.min(MAX_WAIT));
            assert_eq!(responses.collect::<Vec<_>>().await, [1, 2]);
        }
    }
}
