//! Error replies.

use std::borrow::Cow;

use thermocline_structures::{Reply, parse_integer};

use crate::Failure;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Starts as the reply of Redis at its `maxmemory`.
const STORAGE_FULL: &str = "OOM command not allowed";

/// An error reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    /// Starts with the code.
    text: Cow<'static, str>,
    pub(crate) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The request itself, or a limit of the front end.
    Request,
    /// A write may still take effect.
    UnknownOutcome,
    /// Any other failure of the storage.
    Storage,
}

impl Error {
    pub(crate) const SYNTAX: Self = Self::fixed("ERR syntax error");
    const NOT_INTEGER: Self = Self::fixed("ERR value is not an integer or out of range");
    pub(crate) const NO_MEMORY: Self =
        Self::fixed("OOM the command or its reply does not fit into the node's client buffers; nothing was written");
    pub(crate) const REPLY_DROPPED: Self =
        Self::fixed("ERR the command ran, but its reply does not fit into the node's client buffers");
    pub(crate) const ABANDONED: Self = Self::fixed(
        "ERR the input ended while a shard was unavailable or slow; the outcome of the running commands is unknown, and later ones were dropped",
    );
    pub(crate) const PIPELINE_TOO_LONG: Self = Self::fixed(
        "ERR the pipeline and its unread replies exceed the node's client buffers; the command did not run",
    );
    pub(crate) const SCRIPTS_TOO_LARGE: Self =
        Self::fixed("ERR the commands, their scripts and the keys that those list exceed the limit of 32 MiB");

    pub(crate) const fn fixed(text: &'static str) -> Self {
        Self { text: Cow::Borrowed(text), cause: Cause::Request }
    }

    pub(crate) fn code(&self) -> &str {
        self.text.split(' ').next().unwrap_or_default()
    }

    /// Whether the server failed a valid command. The code `ERR` stands for both such failures and clients' mistakes.
    pub(crate) fn is_server_error(&self) -> bool {
        self.cause != Cause::Request
            || *self == Self::REPLY_DROPPED
            || self.is_retryable()
            || self.text.starts_with("OOM")
    }

    /// Whether nothing was written, and another attempt may succeed.
    pub(crate) fn is_retryable(&self) -> bool {
        self.text.starts_with("TRYAGAIN")
    }

    pub(crate) fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }

    pub(crate) fn subcommand(command: &str, name: &[u8]) -> Self {
        format!("ERR unknown subcommand or wrong number of arguments for '{command} {}'", excerpt(name)).into()
    }

    /// As [`subcommand`](Self::subcommand), in the words of Redis.
    pub(crate) fn usage(command: &str, name: &[u8]) -> Self {
        format!("ERR unknown subcommand or wrong number of arguments for '{}'. Try {command} HELP.", excerpt(name))
            .into()
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self { text: text.into(), cause: Cause::Request }
    }
}

impl From<Failure> for Error {
    /// Client libraries repeat a command after `TRYAGAIN`, and never after `ERR`.
    fn from(failure: Failure) -> Self {
        let cause = match failure {
            Failure::Invalid(_) | Failure::OverQuota(_) => Cause::Request,
            Failure::Final(_) => Cause::UnknownOutcome,
            Failure::Unavailable(_) | Failure::Archive(_) | Failure::Full(_) | Failure::Refused(_) => Cause::Storage,
        };
        let text = match failure {
            Failure::Unavailable(reason) | Failure::Archive(reason) => format!("TRYAGAIN {reason}"),
            Failure::Final(reason) | Failure::Refused(reason) | Failure::Invalid(reason) => format!("ERR {reason}"),
            Failure::Full(reason) | Failure::OverQuota(reason) => format!("{STORAGE_FULL}: {reason}"),
        };
        Self { text: text.into(), cause }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::error(error.text)
    }
}

/// The start of a client's text, escaped for an error message.
pub(crate) fn excerpt(text: &[u8]) -> impl std::fmt::Display {
    text[..text.len().min(128)].escape_ascii()
}

pub(crate) fn integer(argument: &[u8]) -> Result<i64> {
    parse_integer(argument).ok_or(Error::NOT_INTEGER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_request_is_not_a_server_error() {
        assert!(!Error::from(Failure::Invalid("too large".to_owned())).is_server_error());
        assert!(Error::from(Failure::Refused("unreadable".to_owned())).is_server_error());
    }
}
