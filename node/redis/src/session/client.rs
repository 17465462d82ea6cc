//! `PING`, `RESET` and `CLIENT`.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply};

use super::{Session, bulks, count, keyword};
use crate::Permission;
use crate::clients::Client;
use crate::error::{Error, Result, excerpt, integer};

const MAX_LABEL_BYTES: usize = 256;

/// The setting of `CLIENT REPLY`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyMode {
    On,
    Off,
    SkipNext,
}

impl Session {
    /// Decides whether the next command gets its reply.
    pub(super) fn apply_reply_mode(&mut self) {
        self.output.is_muted = self.reply_mode != ReplyMode::On;
        if self.reply_mode == ReplyMode::SkipNext {
            self.reply_mode = ReplyMode::On;
            self.batching.isolate_next();
        }
    }

    fn set_reply_mode(&mut self, mode: ReplyMode) {
        (self.reply_mode, self.output.is_muted) = (mode, mode != ReplyMode::On);
    }

    pub(super) fn ping(&self, args: &[Bytes]) -> Result<Reply> {
        match args {
            [_, _, ..] => Err(Error::arity("ping")),
            _ if self.is_listening_only() => Ok(bulks(["pong".into(), args.first().cloned().unwrap_or_default()])),
            [] => Ok(Reply::Status("PONG")),
            [message] => Ok(Reply::Bulk(message.clone())),
        }
    }

    pub(super) fn reset(&mut self) -> Reply {
        self.take_transaction();
        self.drop_subscriptions();
        self.stop_tracking();
        self.set_protocol(Protocol::Resp2);
        self.set_database(0);
        self.set_reply_mode(ReplyMode::On);
        self.client.details.lock().name.clear();
        self.log_out();
        Reply::Status("RESET")
    }

    pub(super) async fn client_command(&mut self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        let details = &self.client.details;
        match (keyword(subcommand).as_str(), args) {
            ("setname", [name]) => details.lock().name = label(name)?,
            ("setinfo", [field, value]) => match keyword(field).as_str() {
                "lib-name" => details.lock().library = label(value)?,
                "lib-ver" => details.lock().library_version = label(value)?,
                _ => return Err(format!("ERR Unrecognized option '{}'", excerpt(field)).into()),
            },
            ("reply", [mode]) => self.set_reply_mode(match keyword(mode).as_str() {
                "on" => ReplyMode::On,
                "skip" if self.reply_mode != ReplyMode::Off => ReplyMode::SkipNext,
                "skip" | "off" => ReplyMode::Off,
                _ => return Err(Error::SYNTAX),
            }),
            ("tracking", [switch, options @ ..]) => self.set_tracking(switch, options).await?,
            ("caching", [answer]) => self.set_caching(answer)?,
            ("trackinginfo", []) => return Ok(self.tracking_info()),
            ("getredir", []) => return Ok(self.redirection()),
            // No client is ever evicted to make room for another.
            ("no-evict", [mode]) if matches!(keyword(mode).as_str(), "on" | "off") => {}
            ("id", []) => return Ok(count(self.client.id)),
            ("getname", []) => {
                let name = details.lock().name.clone();
                return Ok(if name.is_empty() { Reply::Null } else { Reply::bulk(name) });
            }
            ("info", []) => return Ok(Reply::Verbatim(self.client.describe(false).into())),
            ("list", filters) => {
                let (clients, blocked) = (self.select_clients(filters, false)?, self.frontend.waiters.client_ids());
                let lines: String =
                    clients.iter().map(|client| client.describe(blocked.contains(&client.id))).collect();
                return Ok(Reply::Verbatim(lines.into()));
            }
            ("kill", [address]) => {
                if self.kill(&["addr".into(), address.clone()], false)? == 0 {
                    return Err(Error::fixed("ERR No such client"));
                }
            }
            ("kill", [_, ..]) => return self.kill(args, true).map(count),
            ("unblock", [id]) => return self.unblock(id, "timeout").map(count),
            ("unblock", [id, reason]) => return self.unblock(id, &keyword(reason)).map(count),
            _ => return Err(Error::subcommand("CLIENT", subcommand)),
        }
        Ok(Reply::OK)
    }

    fn unblock(&self, id: &[u8], reason: &str) -> Result<bool> {
        self.require(Permission::Admin)?;
        if !matches!(reason, "timeout" | "error") {
            return Err(Error::fixed("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
        }
        Ok(self.frontend.waiters.unblock(integer(id)?.cast_unsigned(), reason == "error"))
    }

    fn kill(&self, filters: &[Bytes], skips_self: bool) -> Result<usize> {
        let clients = self.select_clients(filters, skips_self)?;
        clients.iter().for_each(|client| client.closed.cancel());
        Ok(clients.len())
    }

    fn select_clients(&self, filters: &[Bytes], mut skips_self: bool) -> Result<Vec<Arc<Client>>> {
        self.require(Permission::Admin)?;
        let (filters, []) = filters.as_chunks() else { return Err(Error::SYNTAX) };
        let mut clients = self.frontend.clients.all();
        for [filter, value] in filters {
            match (keyword(filter).as_str(), keyword(value).as_str()) {
                ("id", _) => integer(value).map(|id| clients.retain(|client| client.id == id.cast_unsigned()))?,
                ("addr", _) => clients.retain(|client| client.address == *value),
                ("user", _) => clients.retain(|client| client.details.lock().user == *value),
                ("type", kind @ ("normal" | "pubsub")) => {
                    clients.retain(|client| client.is_subscriber() == (kind == "pubsub"))
                }
                ("type", "master" | "replica" | "slave") => clients.clear(),
                ("skipme", answer @ ("yes" | "no")) => skips_self = answer == "yes",
                _ => return Err(Error::SYNTAX),
            }
        }
        clients.retain(|client| !skips_self || client.id != self.client.id);
        Ok(clients)
    }
}

/// Validates a value for `CLIENT LIST`.
pub(super) fn label(text: &[u8]) -> Result<String> {
    if text.len() > MAX_LABEL_BYTES {
        return Err(format!("ERR Client names cannot be longer than {MAX_LABEL_BYTES} bytes.").into());
    }
    if !text.iter().all(u8::is_ascii_graphic) {
        return Err(Error::fixed("ERR Client names cannot contain spaces, newlines or special characters."));
    }
    Ok(String::from_utf8_lossy(text).into_owned())
}
