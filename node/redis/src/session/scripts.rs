//! `SCRIPT`, and the lookup of the scripts that commands name. The source travels in the program, so a shard's leader needs no registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::Reply;

use super::{Session, count, help, is_flush_mode, keyword};
use crate::Permission;
use crate::error::{Error, Result};
use crate::libraries::{Libraries, Snapshot};
use crate::parser::MAX_COMMAND_BYTES;
use crate::registry::Retention;
use crate::table::Call;

const FORMS: &[&str] = &["EXISTS <sha1> ...", "FLUSH [ASYNC|SYNC]", "KILL", "LOAD <source>"];
/// A script ends at its time limit, so none ever waits to be killed.
pub(super) const NOT_BUSY: Error = Error::fixed("NOTBUSY No scripts in execution right now.");
const NO_FUNCTION: Error = Error::fixed("ERR Function not found");

/// The replacements of calls that name a script, by their position: a command with the source, or the error of the lookup.
pub(super) type Resolved = BTreeMap<usize, Result<Vec<Bytes>>>;

impl Session {
    pub(super) async fn script_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), args) {
            ("exists", [_, ..]) => {
                Ok(Reply::Array(self.frontend.has_scripts(args).await?.into_iter().map(count).collect()))
            }
            ("flush", mode) if is_flush_mode(mode) => {
                self.require(Permission::Write(b""))?;
                self.frontend.flush_scripts().await.map(|()| Reply::OK)
            }
            ("flush", _) => Err(Error::fixed("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
            ("kill", []) => Err(NOT_BUSY),
            ("load", [source]) => {
                let may_write = self.gate.as_ref().is_none_or(|gate| gate.grants().iter().any(|grant| grant.writes));
                let retention = if may_write { Retention::UntilFlush } else { Retention::Temporary };
                self.frontend.load_script(source, retention).await.map(Reply::bulk)
            }
            ("help", []) => Ok(help("SCRIPT", FORMS)),
            _ => Err(Error::usage("SCRIPT", subcommand)),
        }
    }

    /// Fails as a whole if the storage does, so that a transaction never commits without one of its scripts for that reason.
    pub(super) async fn resolve_scripts(&self, calls: &[Call]) -> Result<Resolved> {
        let (mut resolved, mut libraries) = (Resolved::new(), None);
        let (mut sources, mut bytes) = (BTreeMap::<_, Bytes>::new(), 0);
        for (position, call) in calls.iter().enumerate() {
            let (command, name, rest) = match (call.spec.name, call.args()) {
                ("evalsha", [digest, rest @ ..]) => ("eval", digest, rest),
                ("evalsha_ro", [digest, rest @ ..]) => ("eval_ro", digest, rest),
                (command @ ("fcall" | "fcall_ro"), [function, rest @ ..]) => (command, function, rest),
                _ => {
                    if let Some(source) = source_in(call) {
                        self.frontend.remember_script(source).await;
                    }
                    continue;
                }
            };
            let source = match sources.get(&(command, name)) {
                Some(source) => Ok(source.clone()),
                None => self.find_source(command, name, &mut libraries).await.inspect(|source| {
                    bytes += source.len();
                    sources.insert((command, name), source.clone());
                }),
            };
            match source {
                Err(error) if error.is_server_error() => return Err(error),
                _ if bytes > MAX_COMMAND_BYTES => return Err(Error::SCRIPTS_TOO_LARGE),
                source => resolved.insert(position, source.map(|source| [&[command.into(), source], rest].concat())),
            };
        }
        Ok(resolved)
    }

    async fn find_source(&self, command: &str, name: &[u8], libraries: &mut Option<Arc<Snapshot>>) -> Result<Bytes> {
        let snapshot = match (command, libraries) {
            ("eval" | "eval_ro", _) => return self.frontend.script(name).await,
            (_, Some(snapshot)) => snapshot,
            (_, unread) => unread.insert(self.frontend.libraries().await?),
        };
        function_source(&snapshot.libraries, name, command == "fcall_ro")
    }
}

/// `SCRIPT LOAD` counts, because in a transaction it runs only after the `EVALSHA` that follows it.
fn source_in(call: &Call) -> Option<&Bytes> {
    match (call.spec.name, call.args()) {
        ("eval" | "eval_ro", [source, ..]) => Some(source),
        ("script", [subcommand, source]) if keyword(subcommand) == "load" => Some(source),
        _ => None,
    }
}

/// The first argument of `FCALL` in a program: a line with the function's name, then its library.
fn function_source(libraries: &Libraries, name: &[u8], read_only: bool) -> Result<Bytes> {
    let found = libraries.functions().find(|(_, function)| name.eq_ignore_ascii_case(function.name.as_bytes()));
    let (library, function) = found.ok_or(NO_FUNCTION)?;
    if read_only && !function.flags.iter().any(|flag| flag == "no-writes") {
        return Err(Error::fixed("ERR Can not execute a script with write flag using *_ro command."));
    }
    Ok([function.name.as_bytes(), b"\n", &library.source].concat().into())
}
