//! Runs a program and collects its replies and changes.

use bytes::Bytes;

use crate::args::Args;
use crate::error::{self, Error, ensure, excerpt};
use crate::layout::validate_key;
use crate::limits::MAX_REPLY_BYTES;
use crate::program::{Decoded, Step, decode};
use crate::transaction::Transaction;
use crate::{Effects, Entry, Protocol, Records, Reply, lookup};

/// Runs the code of a [`Program`](crate::Program) at the wall time `now_ms`. The caller applies the changes.
///
/// The result depends only on the arguments. Each command sees the changes of those before it. A command that fails
/// gets an error reply and changes nothing, and later commands still run.
///
/// # Errors
/// The first error of `records`.
pub fn run<R: Records>(code: &Bytes, now_ms: u64, records: &mut R) -> Result<Effects, R::Error> {
    let Some(program) = decode(code) else {
        let reply = Bytes::from_static(b"-ERR the program is malformed or has an unknown version\r\n");
        return Ok(Effects { reply, ..Effects::default() });
    };
    let mut erased = Erased { records, error: None };
    let effects = run_steps(&program, Transaction::new(&mut erased, now_ms, program.seed));
    erased.error.map_or(Ok(effects), Err)
}

fn run_steps(program: &Decoded, mut tx: Transaction<'_>) -> Effects {
    let mut out = Vec::new();
    match watches_hold(program, &mut tx) {
        Ok(true) => {}
        Ok(false) => return Effects { steps: tx.steps, ..Effects::default() },
        // Not reported as a conflict, which clients would retry forever.
        Err(error) => {
            Reply::from(error).encode(program.protocol, &mut out);
            return Effects { reply: out.repeat(program.steps.len()).into(), steps: tx.steps, changes: Vec::new() };
        }
    }
    for step in &program.steps {
        let result = match step {
            Step::Command(args) => dispatch(&mut tx, args).and_then(|reply| append(&reply, program.protocol, &mut out)),
            Step::Reply(encoded) => {
                out.extend_from_slice(encoded);
                continue;
            }
        };
        match result {
            Ok(()) => tx.savepoint(),
            Err(error) if error == Error::STORAGE => return Effects::default(),
            Err(error) => {
                tx.roll_back();
                Reply::from(error).encode(program.protocol, &mut out);
            }
        }
    }
    Effects { reply: out.into(), steps: tx.steps, changes: tx.into_changes() }
}

fn watches_hold(program: &Decoded, tx: &mut Transaction<'_>) -> error::Result<bool> {
    for (key, version) in &program.watched {
        if tx.metadata(key)?.map(|entry| entry.version) != *version {
            return Ok(false);
        }
    }
    Ok(true)
}

fn dispatch(tx: &mut Transaction<'_>, args: &[Bytes]) -> error::Result<Reply> {
    let (name, rest) = args.split_first().ok_or(Error::SYNTAX)?;
    let command = lookup(name).ok_or_else(|| format!("ERR unknown command '{}'", excerpt(name)))?;
    if !command.accepts(args.len()) {
        return Err(Error::arity(command.name));
    }
    command.key_args(args).try_for_each(|key| validate_key(key))?;
    (command.handler)(tx, Args::new(command.name, rest))
}

fn append(reply: &Reply, protocol: Protocol, out: &mut Vec<u8>) -> error::Result<()> {
    let payload = reply.payload_bytes();
    ensure(out.len() + payload <= MAX_REPLY_BYTES, Error::REPLY_TOO_LARGE)?;
    out.reserve(payload + 16);
    reply.encode(protocol, out);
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
        Error::STORAGE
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

    fn owns(&self, key: &[u8]) -> bool {
        self.records.owns(key)
    }
}
