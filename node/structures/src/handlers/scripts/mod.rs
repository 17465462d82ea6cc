//! `EVAL` and `FCALL`. The front end puts the source into the program, so a shard needs no registry.

mod host;
mod keyless;
pub(super) mod listing;
#[cfg(test)]
mod tests;
mod values;

use std::time::{Duration, Instant};

use bytes::Bytes;
use thermocline_lua::{self as lua, Failure, Invocation};

use self::host::Host;
use crate::Reply;
use crate::args::Args;
use crate::command::MovableKeys::CountedAt;
use crate::command::{Command, adds, read};
use crate::error::{Error, Limit, Result, ensure};
use crate::transaction::Transaction;

pub(super) const GROUP: &str = "scripting";
pub(super) const COMMANDS: &[Command] = &[
    script(adds("eval", -3, |tx, args| eval(tx, args, false))).differs(DIFFERENCES),
    script(read("eval_ro", -3, |tx, args| eval(tx, args, true))),
    script(adds("evalsha", -3, evalsha)),
    script(read("evalsha_ro", -3, evalsha)),
    script(adds("fcall", -3, |tx, args| fcall(tx, args, false))),
    script(read("fcall_ro", -3, |tx, args| fcall(tx, args, true))),
];

const DIFFERENCES: &str = "A script that exceeds a limit is rolled back. Inside one, `PUBLISH` returns 0 and sends after the \
                           commit, and key listings are not isolated from other clients.";
/// The work of starting a script.
const START_STEPS: usize = 32;
/// After this much work, a batch of short scripts leaves the async worker as one long script would.
const LONG_BATCH_STEPS: usize = 4096;
/// The work of a script that exceeded a limit. It ends the leader's group, so that other requests get their turn.
const LIMIT_STEPS: usize = 100_000;
/// A `MULTI` block is discarded if it starts another script after its scripts have run this long.
const BLOCK_TIME: Duration = Duration::from_secs(5);

const fn script(command: Command) -> Command {
    command.movable(CountedAt(2)).keys_at(0, 0).dynamic_if(|_| true).differs("As `EVAL`.")
}

fn eval(tx: &mut Transaction<'_>, mut args: Args<'_>, read_only: bool) -> Result<Reply> {
    const DECLARES_WRITES: Error = Error::new("ERR Can not execute a script with write flag using *_ro command.");
    let source = args.bytes()?;
    let (keys, args) = split_keys(args, Error::NOT_INTEGER)?;
    ensure(!(read_only && lua::declares_writes(source)), DECLARES_WRITES)?;
    let invocation = Invocation { source, function: None, keys, args, seed: tx.random.next() };
    run(tx, &invocation, read_only)
}

/// The front end turns the call of a known script into `EVAL`, so this one is unknown.
fn evalsha(_: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    args.bytes()?;
    split_keys(args, Error::NOT_INTEGER)?;
    Err(Error::new("NOSCRIPT No matching script. Please use EVAL."))
}

/// The first argument is the function's name, a line feed and the source of its library.
fn fcall(tx: &mut Transaction<'_>, mut args: Args<'_>, read_only: bool) -> Result<Reply> {
    const NOT_FOUND: Error = Error::new("ERR Function not found");
    let mut parts = args.bytes()?.splitn(2, |byte| *byte == b'\n');
    let (function, source) = (parts.next(), parts.next().ok_or(NOT_FOUND)?);
    let (keys, args) = split_keys(args, Error::new("ERR Bad number of keys provided"))?;
    let invocation = Invocation { source, function, keys, args, seed: tx.random.next() };
    run(tx, &invocation, read_only)
}

/// `KEYS` and `ARGV`.
fn split_keys(mut args: Args<'_>, not_integer: Error) -> Result<(&[Bytes], &[Bytes])> {
    const TOO_MANY: Error = Error::new("ERR Number of keys can't be greater than number of args");
    let count = args.integer().map_err(|_| not_integer)?;
    let count = usize::try_from(count).map_err(|_| Error::new("ERR Number of keys can't be negative"))?;
    args.rest.split_at_checked(count).ok_or(TOO_MANY)
}

/// A script's own error is `Ok`, so its earlier writes stay, as in Redis.
fn run(tx: &mut Transaction<'_>, invocation: &Invocation<'_>, read_only: bool) -> Result<Reply> {
    // Every replica may run other programs, and they would disagree on the time limit.
    ensure(tx.context.is_dynamic, Error::new("ERR scripts need a dynamic program"))?;
    ensure(tx.script_time < BLOCK_TIME, Error::OUT_OF_TIME)?;
    tx.charge(START_STEPS, 0)?;
    if tx.steps > LONG_BATCH_STEPS {
        tx.before_long_work()?;
    }
    let started = Instant::now();
    // A script's SELECT ends with it.
    let (result, exempt_time, cause) = tx.in_database(tx.database, |tx| {
        let mut host = Host::new(tx, read_only);
        (lua::run(invocation, &mut host), lua::Host::exempt_time(&host), host.into_cause())
    });
    tx.script_time += started.elapsed().saturating_sub(exempt_time);
    cause.map_or(Ok(()), Err)?;
    result.map(values::to_reply).map_err(|failure: Failure| {
        tx.steps = tx.steps.saturating_add(LIMIT_STEPS);
        Error::Limit(Limit::Fixed(failure.to_string().into()))
    })
}
