//! Runs a program and collects its replies and changes.

use std::time::Duration;

use bytes::Bytes;

use crate::args::Args;
use crate::error::{self, Error, ensure, excerpt};
use crate::limits::MAX_REPLY_BYTES;
use crate::program::{Decoded, Step, decode};
use crate::transaction::Transaction;
use crate::{Command, Effects, Entry, Output, Records, Reply, lookup};

/// Once the scripts of a pipeline have run this long, its further commands fail. The front end sends them again, behind other clients.
const PIPELINE_TIME: Duration = Duration::from_secs(1);
/// The most that RESP adds to a string.
const FRAMING_BYTES: usize = 16;
/// Leaves room for the framing of a string that is as long as the limit on replies, and for the other replies of its block.
const REPLY_SLACK_BYTES: usize = 64 << 10;

/// Runs the code of a [`Program`](crate::Program) at the wall time `now_ms`. The caller applies the changes.
///
/// The result depends only on the arguments, unless the program has a script. Each command sees the changes of those
/// before it. A command that fails gets an error reply and changes nothing, and later commands still run.
///
/// # Errors
/// The first error of `records`.
pub fn run<R: Records>(code: &Bytes, now_ms: u64, records: &mut R) -> Result<Effects, R::Error> {
    let Some(program) = decode(code) else {
        let reply = Bytes::from_static(b"-ERR the program is malformed or has an unknown version\r\n");
        return Ok(Effects { reply, ..Effects::default() });
    };
    let mut erased = Erased { records, error: None };
    let effects = run_program(&program, Transaction::new(&mut erased, &program.context, now_ms));
    erased.error.map_or(Ok(effects), Err)
}

fn run_program(program: &Decoded, mut tx: Transaction<'_>) -> Effects {
    let reply = match run_steps(program, &mut tx) {
        Ok(replies) => return tx.into_effects(replies.into()),
        Err(Error::Question(database, words)) => {
            Output { question: Some((database, words)), ..Output::default() }.encode()
        }
        Err(error) => Output::refused(&error.into_text(tx.budget)),
    };
    Effects { reply, changes: Vec::new(), steps: tx.steps }
}

/// The encoded replies, or the error that discards the whole program.
fn run_steps(program: &Decoded, tx: &mut Transaction<'_>) -> error::Result<Vec<u8>> {
    let mut out = Vec::new();
    match watches_hold(program, tx) {
        Ok(true) => {}
        Ok(false) => return Ok(out),
        // Not reported as a conflict, which clients would retry forever.
        Err(error) => {
            append_error(tx, error, &mut out)?;
            return Ok(out.repeat(program.steps.iter().filter(|step| !matches!(step, Step::Select(_))).count()));
        }
    }
    for step in &program.steps {
        match step {
            Step::Command(_) | Step::Reply(_) if tx.script_time >= PIPELINE_TIME && !tx.context.options.atomic => {
                append_error(tx, Error::OUT_OF_TIME, &mut out)?;
            }
            Step::Command(words) => tx
                .command(|tx| dispatch(tx, resolve(words)?, words).and_then(|reply| append(tx, &reply, &mut out)))
                .or_else(|error| append_error(tx, error, &mut out))?,
            Step::Reply(encoded) => out.extend_from_slice(encoded),
            Step::Select(database) => tx.database = *database,
        }
    }
    Ok(out)
}

fn watches_hold(program: &Decoded, tx: &mut Transaction<'_>) -> error::Result<bool> {
    for (key, version) in &program.watched {
        if tx.record_metadata(key)?.map(|entry| entry.version) != *version {
            return Ok(false);
        }
    }
    Ok(true)
}

fn resolve(words: &[Bytes]) -> error::Result<&'static Command> {
    let name = words.first().ok_or(Error::SYNTAX)?;
    let command = lookup(name).ok_or_else(|| format!("ERR unknown command '{}'", excerpt(name)))?;
    if command.accepts(words.len()) { Ok(command) } else { Err(Error::arity(command.name)) }
}

/// Runs a command of the program or of a script. The caller has checked its arity.
pub(crate) fn dispatch(tx: &mut Transaction<'_>, command: &Command, words: &[Bytes]) -> error::Result<Reply> {
    // The caller of an internal command has checked the feature.
    ensure(tx.is_v3() || !command.needs_v3() || command.is_internal, Error::NEEDS_V3)?;
    command.key_args(words).try_for_each(|name| tx.validate_name(name))?;
    tx.notifying(command, words, |tx| match &tx.context.rules {
        Some(rules) => {
            let words = rules.rewrite(words.to_vec())?;
            call_handler(tx, resolve(&words)?, &words)
        }
        None => call_handler(tx, command, words),
    })
}

fn call_handler(tx: &mut Transaction<'_>, command: &Command, words: &[Bytes]) -> error::Result<Reply> {
    (command.handler)(tx, Args::new(command.name, words.get(1..).unwrap_or_default()))
}

/// Appends the reply of a failed command, unless its error ends the program.
fn append_error(tx: &Transaction<'_>, error: Error, out: &mut Vec<u8>) -> error::Result<()> {
    match error {
        Error::Limit(_) if tx.context.options.atomic => Err(error),
        Error::Storage | Error::Question(..) => Err(error),
        Error::Command(_) | Error::Limit(_) => {
            Reply::Error(error.into_text(tx.budget)).encode(tx.protocol(), out);
            Ok(())
        }
    }
}

fn append(tx: &Transaction<'_>, reply: &Reply, out: &mut Vec<u8>) -> error::Result<()> {
    let slack = if tx.is_v3() { REPLY_SLACK_BYTES } else { 0 };
    let (start, payload, limit) = (out.len(), reply.payload_bytes(), MAX_REPLY_BYTES + slack - tx.envelope_bytes);
    ensure(start + payload <= limit, Error::REPLY_TOO_LARGE)?;
    let items = if let Reply::Array(items) = reply { items.len() } else { 0 };
    out.reserve(payload + (1 + items) * FRAMING_BYTES);
    reply.encode(tx.protocol(), out);
    // The budget of version 2 admits so many elements that their framing matters.
    if tx.is_v2() && out.len() > limit {
        out.truncate(start);
        return Err(Error::REPLY_TOO_LARGE);
    }
    Ok(())
}

/// Sets the store's error aside, so that commands need not be generic over its type.
struct Erased<'a, R: Records> {
    records: &'a mut R,
    error: Option<R::Error>,
}

impl<R: Records> Erased<'_, R> {
    fn fail(&mut self, error: R::Error) -> Error {
        self.error = Some(error);
        Error::Storage
    }
}

impl<R: Records> Records for Erased<'_, R> {
    type Error = Error;

    fn get(&mut self, key: &[u8]) -> error::Result<Option<Entry>> {
        self.records.get(key).map_err(|error| self.fail(error))
    }

    fn metadata(&mut self, key: &[u8]) -> error::Result<Option<Entry>> {
        self.records.metadata(key).map_err(|error| self.fail(error))
    }

    fn scan(&mut self, start: &[u8], end: &[u8], reverse: bool, limit: usize) -> error::Result<Vec<(Bytes, Entry)>> {
        self.records.scan(start, end, reverse, limit).map_err(|error| self.fail(error))
    }

    fn prefetch(&mut self, keys: &mut dyn Iterator<Item = Bytes>) -> error::Result<()> {
        self.records.prefetch(keys).map_err(|error| self.fail(error))
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.records.owns(key)
    }

    fn before_long_work(&mut self) -> error::Result<()> {
        self.records.before_long_work().map_err(|error| self.fail(error))
    }

    fn field_clock(&mut self, key: &[u8]) -> error::Result<Option<u64>> {
        self.records.field_clock(key).map_err(|error| self.fail(error))
    }

    fn note_deadline(&mut self, at_ms: u64) {
        self.records.note_deadline(at_ms);
    }

    fn begin_staging(&mut self, key: &[u8]) -> error::Result<Option<u64>> {
        self.records.begin_staging(key).map_err(|error| self.fail(error))
    }

    fn stage(&mut self, elements: Vec<(Bytes, Bytes)>) -> error::Result<()> {
        self.records.stage(elements).map_err(|error| self.fail(error))
    }

    fn transaction_bytes(&self) -> Option<usize> {
        self.records.transaction_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Memory, Options, Program, Protocol, exceeds_budget};

    /// Runs two scripts and a `SET`, of which the first script reaches `limit`.
    fn run_until(limit: Duration, atomic: bool) -> (Output, usize) {
        let mut program =
            Program::with_options(Protocol::Resp2, 1, 0, &Options { atomic, scale: 1, ..Options::default() });
        let script = ["EVAL", "return redis.call('INCR', 'a')", "0"];
        [script, script, ["SET", "b", "1"]].iter().for_each(|words| program.push(&words.map(Bytes::from)));
        let program = decode(&program.encode()).unwrap();
        let mut records = Erased { records: &mut Memory::default(), error: None };
        let mut tx = Transaction::new(&mut records, &program.context, 1);
        tx.script_time = limit.saturating_sub(Duration::from_nanos(1));
        let effects = run_program(&program, tx);
        (Output::decode(effects.reply), effects.changes.len())
    }

    #[test]
    fn a_pipeline_of_slow_scripts_leaves_its_further_commands_to_the_next_program() {
        let (output, changes) = run_until(PIPELINE_TIME, false);
        let repeated: Vec<_> = output.replies.split_inclusive(|byte| *byte == b'\n').map(exceeds_budget).collect();
        assert_eq!((repeated, changes), (vec![false, true, true], 1));
    }

    #[test]
    fn a_block_of_slow_scripts_is_discarded() {
        let (output, changes) = run_until(Duration::from_secs(5), true);
        assert!(output.refusal.unwrap().contains("time limit"));
        assert_eq!(changes, 0);
    }
}
