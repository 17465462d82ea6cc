//! A client that reads no replies, usually because it is still writing its pipeline.
//!
//! Its connection holds the commands or their replies, whichever are smaller: each byte that is parsed earns the output a byte of
//! credit, and what cannot run stays in the input. Once the input is full, commands run on until the output is full too. After
//! [`STALL_TIMEOUT`] the rest is refused, so that the client can finish writing and gets a reply for every command.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Buf;
use tokio::time::timeout;

use super::{Connection, STALL_TIMEOUT};
use crate::error::Error;
use crate::input::LARGE_READ_BYTES;

/// A client that has read nothing for this long is not merely slower than the node.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a connection does after a time without progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    Wait,
    RunOn,
    Refuse,
    Disconnect,
}

impl Connection {
    pub(super) fn stall_check_interval(&self) -> Duration {
        if self.session.output.is_full() { CHECK_INTERVAL } else { STALL_TIMEOUT }
    }

    pub(super) fn remedy(&self, stalled: Duration) -> Remedy {
        let session = &self.session;
        let is_deadlocked = self.input.is_full && session.is_logged_in() && !session.is_parked() && !session.has_quit;
        match (is_deadlocked, stalled >= STALL_TIMEOUT) {
            (true, true) => Remedy::Refuse,
            (true, false) => Remedy::RunOn,
            (false, true) => Remedy::Disconnect,
            (false, false) => Remedy::Wait,
        }
    }

    /// Answers all commands that have not run with an error, and keeps only their number. The connection must then close: later
    /// commands may depend on a refused `MULTI` or `SELECT`.
    pub(super) async fn refuse_rest(&mut self) -> io::Result<()> {
        self.session.frontend.statistics.slow_clients.add(1);
        self.session.output.revoke_credit();
        let mut unanswered = self.session.drop_queue();
        self.parser.skip(Error::PIPELINE_TOO_LONG);
        self.command_memory.try_resize(0);
        self.admission = None;
        loop {
            unanswered += self.skip_commands();
            while unanswered > 0 && !self.session.output.is_full() {
                self.session.output.push_error(Error::PIPELINE_TOO_LONG);
                unanswered -= 1;
            }
            self.session.output.take_failures();
            if self.input.buffer.is_empty() {
                if self.session.output.unsent().is_empty() && !self.needs_flush {
                    return Ok(());
                }
                self.input.release();
                timeout(STALL_TIMEOUT, poll_fn(|context| self.poll_transfer(context))).await??;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Discards one round of input, and returns the number of commands that end in it.
    fn skip_commands(&mut self) -> usize {
        let length = self.input.buffer.len().min(LARGE_READ_BYTES);
        let (mut rest, mut count) = (&self.input.buffer[..length], 0);
        while !rest.is_empty() {
            self.parser.skip(Error::PIPELINE_TOO_LONG);
            let Ok(request) = self.parser.parse(&mut rest) else {
                self.input.has_ended = true;
                self.input.buffer.clear();
                return count;
            };
            count += usize::from(request.is_some());
        }
        self.input.buffer.advance(length);
        count
    }

    /// Ready once bytes have moved in either direction.
    fn poll_transfer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_moved = self.poll_write(context)?.is_ready() | self.poll_read(context)?.is_ready();
        if has_moved { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
