//! Command errors. Those that Redis also has use its texts, which clients match on.

use std::borrow::Cow;

use crate::Reply;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The text of an error reply, starting with its code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Error(Cow<'static, str>);

impl Error {
    pub(crate) const SYNTAX: Self = Self::new("ERR syntax error");
    pub(crate) const WRONG_TYPE: Self = Self::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const NOT_INTEGER: Self = Self::new("ERR value is not an integer or out of range");
    pub(crate) const NOT_FLOAT: Self = Self::new("ERR value is not a valid float");
    pub(crate) const NOT_POSITIVE: Self = Self::new("ERR value is out of range, must be positive");
    pub(crate) const OVERFLOW: Self = Self::new("ERR increment or decrement would overflow");
    pub(crate) const NO_SUCH_KEY: Self = Self::new("ERR no such key");
    pub(crate) const NUMKEYS: Self = Self::new("ERR numkeys should be greater than 0");
    pub(crate) const NEGATIVE_LIMIT: Self = Self::new("ERR LIMIT can't be negative");
    pub(crate) const CORRUPT: Self = Self::new("ERR the records of this collection are corrupt or incomplete");
    pub(crate) const VALUE_TOO_LARGE: Self = Self::new("ERR value exceeds the limit of 8 MiB");
    pub(crate) const REPLY_TOO_LARGE: Self = Self::new("ERR reply exceeds the limit of 64 MiB; read in smaller parts");
    pub(crate) const CHANGES_TOO_LARGE: Self =
        Self::new("ERR changes exceed the limit of 32 MiB; write in smaller parts");
    pub(crate) const TOO_MUCH_WORK: Self =
        Self::new("ERR request exceeds the work limit of 2000000 elements or 256 MB; use a cursor or a smaller range");
    pub(crate) const TOO_MUCH_MEMORY: Self =
        Self::new("ERR command exceeds the memory limit of 48 MiB; use a cursor or a smaller range");
    /// Never sent: the program returns the store's own error instead.
    pub(crate) const STORAGE: Self = Self::new("ERR reading a record failed");

    pub(crate) const fn new(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    pub(crate) fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self(Cow::Owned(text))
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::Error(error.0.into_owned())
    }
}

/// Fails with `error` unless `condition` holds.
pub(crate) fn ensure(condition: bool, error: Error) -> Result<()> {
    if condition { Ok(()) } else { Err(error) }
}

/// The start of a client's argument, for use in an error text.
pub(crate) fn excerpt(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(argument.get(..128).unwrap_or(argument))
}

/// The reply to a command on a key of another type.
pub fn wrong_type() -> Reply {
    Error::WRONG_TYPE.into()
}

/// Whether an encoded reply is the error of a budget that all commands of a program share. The command may succeed in a program of its
/// own. Internal to Thermocline's crates.
pub fn exceeds_budget(reply: &[u8]) -> bool {
    let [b'-', text @ .., b'\r', b'\n'] = reply else { return false };
    [Error::REPLY_TOO_LARGE, Error::CHANGES_TOO_LARGE, Error::TOO_MUCH_WORK]
        .iter()
        .any(|error| error.0.as_bytes() == text)
}
