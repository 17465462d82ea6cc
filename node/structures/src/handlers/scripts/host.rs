//! Checks and runs the calls of a script.

use std::time::{Duration, Instant};

use bytes::Bytes;
use thermocline_lua::{Abort, Value};

use super::{GROUP, keyless, values};
use crate::error::{Error, Result, ensure};
use crate::execute::dispatch;
use crate::transaction::Transaction;
use crate::{Command, Protocol, Reply, lookup};

const UNKNOWN: Error = Error::new("ERR Unknown Redis command called from script");
const WRONG_ARITY: Error = Error::new("ERR Wrong number of args calling Redis command from script");
const NOT_ALLOWED: Error = Error::new("ERR This Redis command is not allowed from script");
const READ_ONLY: Error = Error::new("ERR Write commands are not allowed from read-only scripts.");

/// Commands that only the front end can serve.
const FRONT_END_COMMANDS: &str = "asking auth client cluster command config discard exec flushall flushdb function hello \
    multi psubscribe pubsub punsubscribe quit readonly readwrite reset role script ssubscribe subscribe sunsubscribe swapdb \
    unsubscribe unwatch watch";

pub(super) struct Host<'t, 'a> {
    tx: &'t mut Transaction<'a>,
    read_only: bool,
    cause: Option<Error>,
    /// The time of the calls that did bulk work.
    bulk_time: Duration,
}

impl<'t, 'a> Host<'t, 'a> {
    pub(super) fn new(tx: &'t mut Transaction<'a>, read_only: bool) -> Self {
        Self { tx, read_only, cause: None, bulk_time: Duration::ZERO }
    }

    /// The error that aborted the script.
    pub(super) fn into_cause(self) -> Option<Error> {
        self.cause
    }

    fn abort(&mut self, error: Error) -> Abort {
        self.cause.get_or_insert(error);
        Abort
    }

    fn execute(&mut self, words: &[Bytes], protocol: Protocol, read_only: bool) -> Result<Reply> {
        let command = resolve(words)?;
        ensure(command.accepts(words.len()), WRONG_ARITY)?;
        ensure(command.group != GROUP, NOT_ALLOWED)?;
        self.authorize(command, words)?;
        ensure(command.is_read_only() || !read_only, READ_ONLY)?;
        let started = Instant::now();
        self.tx.did_bulk_work = false;
        let result = self.tx.script_call(protocol, |tx| dispatch(tx, command, words));
        if self.tx.did_bulk_work {
            self.bulk_time += started.elapsed();
        }
        result
    }

    fn authorize(&self, command: &Command, words: &[Bytes]) -> Result<()> {
        command.key_args(words).try_for_each(|name| self.tx.context.options.authorize(name, !command.is_read_only()))
    }
}

impl thermocline_lua::Host for Host<'_, '_> {
    fn call(&mut self, words: &[Bytes], resp3: bool, read_only: bool) -> std::result::Result<Value, Abort> {
        let protocol = if resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        match self.execute(words, protocol, read_only || self.read_only) {
            Ok(reply) => Ok(values::from_reply(reply, resp3)),
            Err(Error::Command(text)) => Ok(Value::Error(text.into_owned())),
            Err(error) => Err(self.abort(error)),
        }
    }

    fn permits(&mut self, words: &[Bytes]) -> Option<bool> {
        match resolve(words) {
            Ok(command) => Some(self.authorize(command, words).is_ok()),
            Err(error) => (error == NOT_ALLOWED).then_some(false),
        }
    }

    fn exempt_time(&self) -> Duration {
        self.bulk_time
    }

    fn before_long_work(&mut self) -> std::result::Result<(), Abort> {
        self.tx.before_long_work().map_err(|error| self.abort(error))
    }
}

fn resolve(words: &[Bytes]) -> Result<&'static Command> {
    let name = words.first().ok_or(UNKNOWN)?;
    let is_named = |candidate: &str| name.eq_ignore_ascii_case(candidate.as_bytes());
    lookup(name)
        .filter(|command| !command.is_internal)
        .or_else(|| keyless::COMMANDS.iter().find(|command| is_named(command.name)))
        .ok_or_else(|| if FRONT_END_COMMANDS.split(' ').any(is_named) { NOT_ALLOWED } else { UNKNOWN })
}
