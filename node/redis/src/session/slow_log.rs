//! `SLOWLOG`, and the entries of a connection's commands.

use std::time::Duration;

use bytes::Bytes;
use thermocline_structures::{Reply, parse_integer};
use tokio::time::Instant;

use super::{Session, count, help, keyword};
use crate::error::{Error, Result};
use crate::table::Call;
use crate::{Permission, SlowCommands};

const FORMS: &[&str] = &["GET [<count>]", "LEN", "RESET"];
const DEFAULT_COUNT: usize = 10;
const NO_LOG: Error = Error::fixed("ERR this node has no slow log");

impl Session {
    pub(super) fn slowlog_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        let log = || self.require(Permission::Admin).and_then(|()| self.frontend.host.slow_log().ok_or(NO_LOG));
        match (keyword(subcommand).as_str(), args) {
            ("get", []) => Ok(Reply::Array(log()?.newest(DEFAULT_COUNT))),
            ("get", [wanted]) => match parse_integer(wanted) {
                Some(wanted @ -1..) => Ok(Reply::Array(log()?.newest(usize::try_from(wanted).unwrap_or(usize::MAX)))),
                _ => Err(Error::fixed("ERR count should be greater than or equal to -1")),
            },
            ("len", []) => Ok(count(log()?.count())),
            ("reset", []) => {
                log()?.reset();
                Ok(Reply::OK)
            }
            ("help", []) => Ok(help("SLOWLOG", FORMS)),
            _ => Err(Error::usage("SLOWLOG", subcommand)),
        }
    }

    /// Forgets the waits of earlier commands.
    pub(super) fn begin_command(&mut self, name: &'static str, started: Instant) {
        self.running = Some((name, started));
        if let Some(log) = self.frontend.host.slow_log() {
            log.begin();
        }
    }

    pub(super) fn log_if_slow(&self, name: &'static str, calls: &[Call], took: Duration) {
        if let Some(log) = self.frontend.host.slow_log().filter(|log| log.is_slow(took)) {
            log.record(SlowCommands {
                name,
                commands: calls.len().max(1),
                keys: &mut calls.iter().flat_map(Call::keys),
                address: &self.client.address,
                client_name: &self.client.details.lock().name,
                took,
            });
        }
    }
}
