//! Blocking commands. Each attempt is an ordinary program, and is never cancelled.
//!
//! Between attempts the session is *parked*: it runs no commands, while its connection still sends replies and notices a disconnect.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use thermocline_structures::{Block, Reply, keys};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::{Session, keyword};
use crate::error::{Cause, Error, Result};
use crate::memory::{ALLOWANCE, Reservation, footprint};
use crate::table::{Call, Spec};
use crate::waiters::{Interest, Unblock, Waiter};

/// The pause after an attempt that found its shard unavailable.
const BACKOFF: Duration = Duration::from_millis(100);
/// The memory of a place in a key's queue, besides the key.
const QUEUE_OVERHEAD: usize = 1024;
const UNBLOCKED: Error = Error::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK");

type Timer = Pin<Box<Sleep>>;

/// A blocking command between two attempts.
pub(crate) struct Parked {
    call: Call,
    waiter: Waiter,
    timeout: Option<Timer>,
    backoff: Option<Timer>,
    /// The result of the last [`Session::poll_parked`].
    is_due: bool,
    _memory: Reservation,
}

impl Parked {
    fn has_timed_out(&self) -> bool {
        self.timeout.as_ref().is_some_and(|timer| timer.deadline() <= Instant::now())
    }
}

impl Session {
    pub(crate) const fn is_parked(&self) -> bool {
        self.parked.is_some()
    }

    /// Drops the parked command and those behind it, because the client has disconnected.
    pub(crate) fn abandon_parked(&mut self) {
        self.has_quit |= self.parked.take().is_some();
    }

    /// Ready when the parked command can go on. It goes on only after this call, so the connection can look for a disconnect first.
    pub(crate) fn poll_parked(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(parked) = &mut self.parked else { return Poll::Pending };
        parked.backoff.take_if(|timer| timer.as_mut().poll(context).is_ready());
        parked.is_due = (parked.backoff.is_none() && parked.waiter.poll_woken(context).is_ready())
            || parked.timeout.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready());
        if parked.is_due { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Answers the command, or parks the session.
    pub(super) async fn run_blocking(&mut self, call: Call, started: Instant) {
        let spec = call.spec;
        match self.first_attempt(call, started).await {
            Ok(Some(reply)) => self.output.push_final(&reply).await,
            Ok(None) => self.frontend.keep_polling(),
            Err(error) => self.fail_blocking(error),
        }
        // Counted once, and without the time for which it blocks.
        self.record(kind(spec), std::iter::once(spec), started);
    }

    /// `None`: the session is parked.
    async fn first_attempt(&mut self, mut call: Call, started: Instant) -> Result<Option<Bytes>> {
        let keys: Vec<_> = sources(&call).iter().map(|name| keys::stored(self.database, name)).collect();
        let mut memory = self.frontend.pool.reservation(ALLOWANCE);
        memory.resize(footprint(&call.words) + footprint(&keys) + keys.len() * QUEUE_OVERHEAD).await?;
        let waiter = self.frontend.waiters.register(self.client.id, interest(&call, self.client.id), keys);
        self.track_reads(std::slice::from_ref(&call)).await;
        let program = self.program(std::slice::from_ref(&call));
        let executed = self.frontend.execute(program).await;
        self.log_if_slow(call.spec.name, std::slice::from_ref(&call), started.elapsed());
        let mut replies = executed?;
        let Some(Block { timeout_ms, retry }) = replies.take_block() else { return Ok(Some(replies.take())) };
        if !retry.is_empty() {
            call.words = retry;
        }
        let deadline = started.checked_add(Duration::from_millis(timeout_ms)).filter(|_| timeout_ms > 0);
        let timeout = deadline.map(|deadline| Box::pin(sleep_until(deadline)));
        waiter.park();
        self.parked = Some(Parked { call, waiter, timeout, backoff: None, is_due: false, _memory: memory });
        Ok(None)
    }

    /// Continues the parked command if it is due.
    pub(super) async fn resume(&mut self) {
        let is_over = self.is_over();
        let Some(parked) = self.parked.take_if(|parked| parked.is_due && !is_over) else { return };
        let index = parked.call.spec.index;
        self.answer_or_park(parked).await;
        self.frontend.statistics.commands[index].failed.add(self.output.take_failures().len());
    }

    async fn answer_or_park(&mut self, mut parked: Parked) {
        match parked.waiter.begin_attempt() {
            Err(Unblock::Error) => return self.output.push_error(UNBLOCKED),
            Err(Unblock::Timeout) => return self.output.push(&Reply::NullArray),
            Ok(false) => {}
            Ok(true) => match self.retry(&parked).await {
                Ok(Some(reply)) => {
                    drop(parked);
                    return self.output.push_final(&reply).await;
                }
                Ok(None) => parked.waiter.park(),
                Err(error) if error.is_retryable() => {
                    parked.waiter.postpone();
                    parked.backoff = Some(Box::pin(sleep(BACKOFF)));
                }
                Err(error) => return self.fail_blocking(error),
            },
        }
        if parked.has_timed_out() {
            self.output.push(&Reply::NullArray);
        } else {
            self.parked = Some(Parked { is_due: false, ..parked });
        }
    }

    /// An unknown outcome closes the connection, as a failover of Redis would. Workers reconnect, but may exit on an error reply.
    fn fail_blocking(&mut self, error: Error) {
        if error.cause == Cause::UnknownOutcome {
            self.frontend.statistics.server_errors.add(1);
            self.has_quit = true;
        } else {
            self.output.push_error(error);
        }
    }

    /// `None`: the command keeps waiting.
    ///
    /// A value of another type does not end the wait, so the program also reads the types of the sources.
    async fn retry(&mut self, Parked { call, waiter, .. }: &Parked) -> Result<Option<Bytes>> {
        self.track_reads(std::slice::from_ref(call)).await;
        let (mut program, sources) = (self.program(&[]), sources(call));
        sources.iter().for_each(|name| program.push(&[Bytes::from_static(b"type"), name.clone()]));
        // Only a program's last command can block.
        program.push(&call.words);
        // Each attempt is timed by itself, so that the slow log leaves out the time between them.
        let started = Instant::now();
        self.begin_command(call.spec.name, started);
        let executed = self.frontend.execute(program).await;
        self.log_if_slow(call.spec.name, std::slice::from_ref(call), started.elapsed());
        let mut replies = executed?;
        let types: Vec<_> = sources.iter().map(|_| replies.take()).collect();
        let reply = replies.take();
        let is_spurious = reply.starts_with(b"-WRONGTYPE")
            && awaited_type(&waiter.interest).is_some_and(|awaited| types.iter().all(|found| found != awaited));
        Ok((replies.take_block().is_none() && !is_spurious).then_some(reply))
    }
}

fn kind(spec: &Spec) -> &'static str {
    if spec.name == "xread" { "read" } else { "write" }
}

/// The names of the keys that a command waits for.
fn sources(call: &Call) -> Vec<Bytes> {
    let mut names = call.keys();
    if matches!(call.spec.name, "blmove" | "brpoplpush") {
        names.truncate(1);
    }
    names
}

fn interest(call: &Call, client: u64) -> Interest {
    match call.spec.group {
        "list" => Interest::List,
        "sorted-set" => Interest::SortedSet,
        _ => consumer_group(call.args()).cloned().map_or(Interest::Entries(client), Interest::Group),
    }
}

/// The group among the options of `XREADGROUP`.
fn consumer_group(args: &[Bytes]) -> Option<&Bytes> {
    let (mut words, mut group) = (args.iter(), None);
    while let Some(option) = words.next().map(|word| keyword(word)).filter(|option| option != "streams") {
        if option == "group" {
            group = words.next();
            let _consumer = words.next();
        }
    }
    group
}

/// The reply of `TYPE` for a key that can end the wait. `None`: any type does, because the consumer group is then gone.
const fn awaited_type(interest: &Interest) -> Option<&'static str> {
    match interest {
        Interest::List => Some("+list\r\n"),
        Interest::SortedSet => Some("+zset\r\n"),
        Interest::Entries(_) => Some("+stream\r\n"),
        Interest::Group(_) => None,
    }
}
