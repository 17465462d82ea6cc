//! Builds programs from a connection's commands, and runs them to their replies.

use bytes::Bytes;
use rand::RngExt;
use thermocline_structures::{Answer, Options, Output, Program, Reply, check_key, keys};

use super::scripts::Resolved;
use super::transaction::Watched;
use super::{Session, database};
use crate::error::{Cause, Error, Result};
use crate::memory::{ALLOWANCE, footprint};
use crate::parser::MAX_COMMAND_BYTES;
use crate::programs::Replies;
use crate::table::{Action, Call, Local};

/// Each question costs a further run of the program.
const MAX_QUESTIONS: usize = 64;

/// The commands that run as one program.
#[derive(Clone, Copy)]
pub(super) enum Unit<'a> {
    Commands,
    /// A `MULTI` block.
    Transaction(&'a Watched),
}

/// Whether a name is valid, but cannot be its own stored key.
pub(super) fn is_mapped(name: &Bytes) -> bool {
    name.len() <= keys::MAX_NAME_BYTES && (name.starts_with(keys::PREFIX) || check_key(name).is_err())
}

fn is_dynamic(call: &Call) -> bool {
    call.is_script() || matches!(call.spec.action, Action::Data(command) if command.is_dynamic(&call.words))
}

/// The error of a `MOVE` out of database 0 that names no other database. It needs no program.
fn invalid_move(call: &Call) -> Option<Error> {
    const SAME_DATABASE: Error = Error::fixed("ERR source and destination objects are the same");
    let ("move", [_, destination]) = (call.spec.name, call.args()) else { return None };
    database(destination).map_or_else(Some, |database| (database == 0).then_some(SAME_DATABASE))
}

fn needs_v2(call: &Call) -> bool {
    match call.spec.action {
        Action::Data(_) if invalid_move(call).is_some() => false,
        Action::Data(command) => {
            command.needs_v2()
                || is_dynamic(call)
                || command.foreign_key(&call.words).is_some_and(|(database, _)| database != 0)
                || call.keys().iter().any(is_mapped)
        }
        Action::Local(Local::Function | Local::Script) => true,
        Action::Local(Local::Select) => database(&call.args()[0]).is_ok_and(|database| database != 0),
        _ => false,
    }
}

impl Session {
    /// Whether the command cannot run until an upgrade has enabled version 2 programs.
    pub(super) fn awaits_v2(&self, call: &Call) -> bool {
        let is_queued_listing = self.is_in_transaction() && matches!(call.spec.action, Action::Listing(_));
        !self.frontend.storage.runs_v2_programs() && (is_queued_listing || needs_v2(call))
    }

    /// A program of commands that name no script.
    pub(super) fn program(&mut self, calls: &[Call]) -> Program {
        let seed = self.random.random();
        let mut program = self.empty_program(calls, seed, &self.options(calls, Unit::Commands));
        calls.iter().for_each(|call| program.push(&call.words));
        program
    }

    pub(super) async fn pipelined_program(&mut self, calls: &[Call]) -> Result<Program> {
        let (seed, scripts) = (self.random.random(), self.resolve(calls).await?);
        assemble(self.empty_program(calls, seed, &self.options(calls, Unit::Commands)), calls, &scripts, Unit::Commands)
    }

    /// Runs the commands on keys among `calls` atomically.
    pub(super) async fn execute(&mut self, calls: &[Call], unit: Unit<'_>) -> Result<Replies> {
        let seed = self.random.random();
        let output = self.run_answering(calls, unit, seed).await?;
        match (&output.refusal, unit) {
            (Some(cause), Unit::Transaction(_)) => {
                Err(format!("EXECABORT Transaction discarded because of: {cause}").into())
            }
            _ => self.frontend.accept(output).await.inspect(|replies| self.note_own_changes(calls, &replies.changed)),
        }
    }

    /// Closes the connection instead of reporting the unknown outcome of a script, and returns whether it did. Libraries recover from a
    /// lost connection, as in a failover of Redis, but take an error reply for the script's result.
    pub(super) fn closes_after(&mut self, calls: &[Call], error: &Error) -> bool {
        let closes = error.cause == Cause::UnknownOutcome && calls.iter().any(Call::is_script);
        self.frontend.statistics.server_errors.add(usize::from(closes));
        self.has_quit |= closes;
        closes
    }

    /// Repeats the program until it has no further question. All runs share a seed, so they ask the same ones.
    async fn run_answering(&self, calls: &[Call], unit: Unit<'_>, seed: u64) -> Result<Output> {
        let (scripts, mut options, mut memory) = (self.resolve(calls).await?, self.options(calls, unit), None);
        loop {
            let program = assemble(self.empty_program(calls, seed, &options), calls, &scripts, unit)?;
            let output = match unit {
                Unit::Transaction(Watched { tokens, .. }) if !tokens.is_empty() => {
                    Box::pin(self.frontend.run_watching(program, tokens)).await?
                }
                _ => self.frontend.run(program).await?,
            };
            let Some((database, words)) = output.question else { return Ok(output) };
            if options.answers.len() == MAX_QUESTIONS {
                return Err(format!("ERR the request exceeds the limit of {MAX_QUESTIONS} distinct listings").into());
            }
            let reply = Box::pin(self.answer(database, &words)).await?;
            memory
                .get_or_insert_with(|| self.frontend.pool.reservation(ALLOWANCE))
                .grow(footprint(&words) + footprint(&reply))?;
            options.answers.push(Answer { database, words, reply });
        }
    }

    /// Serves a program's call that concerns all shards.
    async fn answer(&self, database: u8, words: &[Bytes]) -> Result<Vec<Bytes>> {
        match words.split_first().map(|(name, args)| (&name[..], args)) {
            Some((b"dbsize", [])) => Ok(vec![self.count_keys(database).await?.to_string().into()]),
            Some((b"info", sections)) => Ok(vec![self.info(sections).await]),
            Some((b"keys", [pattern])) => self.keys(database, pattern).await,
            Some((b"randomkey", [])) => Ok(self.random_key(database).await?.into_iter().collect()),
            _ => Err(Error::fixed("ERR This Redis command is not allowed from script")),
        }
    }

    async fn resolve(&self, calls: &[Call]) -> Result<Resolved> {
        if calls.iter().any(Call::is_script) {
            Box::pin(self.resolve_scripts(calls)).await
        } else if self.frontend.storage.runs_v2_programs() {
            Ok(Resolved::new())
        } else {
            let refusal = |(position, call)| Some((position, Err(invalid_move(call)?)));
            Ok(calls.iter().enumerate().filter_map(refusal).collect())
        }
    }

    fn options(&self, calls: &[Call], unit: Unit<'_>) -> Options {
        Options {
            database: self.database,
            atomic: matches!(unit, Unit::Transaction(_)),
            scale: self.frontend.scale,
            events: self.frontend.events() | self.change_report_flag(calls),
            grants: self.gate.as_ref().filter(|_| calls.iter().any(is_dynamic)).map(|gate| gate.grants()),
            answers: Vec::new(),
            is_v3: self.frontend.storage.runs_v3_programs(),
        }
    }

    fn empty_program(&self, calls: &[Call], seed: u64, options: &Options) -> Program {
        let bytes = calls.iter().flat_map(|call| &call.words).map(|word| word.len() + 4).sum();
        if options.database != 0 || self.frontend.storage.runs_v2_programs() {
            Program::with_options(self.output.protocol, seed, bytes, options)
        } else {
            Program::with_capacity(self.output.protocol, seed, bytes)
        }
    }
}

fn assemble(mut program: Program, calls: &[Call], scripts: &Resolved, unit: Unit<'_>) -> Result<Program> {
    for (position, call) in calls.iter().enumerate() {
        match (scripts.get(&position), call.spec.action) {
            (Some(Ok(words)), _) => program.push(words),
            (Some(Err(error)), _) => program.push_reply(&error.clone().into()),
            (None, Action::Data(_) | Action::Listing(_)) => program.push(&call.words),
            (None, Action::Local(Local::Select)) => {
                // The session follows after the commit, and reports an invalid index then.
                if let Ok(database) = database(&call.args()[0]) {
                    program.select(database);
                }
            }
            (None, _) => {}
        }
        if program.is_dynamic() && program.size() > MAX_COMMAND_BYTES {
            return Err(Error::SCRIPTS_TOO_LARGE);
        }
    }
    if let Unit::Transaction(watched) = unit {
        watched.versions.iter().for_each(|(key, version)| program.watch(key.clone(), *version));
        // Distinguishes a transaction without commands from an aborted one.
        program.push_reply(&Reply::OK);
    }
    Ok(program)
}
