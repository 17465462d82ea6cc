//! Command errors. Those that Redis also has use its texts, which clients match on.

use std::borrow::Cow;

use bytes::Bytes;

use crate::Reply;
use crate::limits::{BYTES_PER_STEP, Budget};

pub(crate) type Result<T> = std::result::Result<T, Error>;

const CHANGES_EXCEEDED: &str = "ERR changes exceed the limit";
const TIME_EXCEEDED: &str = "ERR the scripts before this command have used up the time limit";
const WORK_EXCEEDED: &str = "ERR request exceeds the work limit";
const REPLY_EXCEEDED: &str = "ERR reply exceeds the limit of 64 MiB; read in smaller parts";
pub(crate) const VALUE_EXCEEDED: &str = "ERR value exceeds the limit of 8 MiB";
const MESSAGES_EXCEEDED: &str = "ERR the messages that the request publishes exceed the limit of 12 MiB";

/// Why a command failed. Texts start with their error code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// Fails one command. A script can catch it.
    Command(Cow<'static, str>),
    /// A limit that Redis lacks. Applications do not expect it, so it discards the whole script or `MULTI` block.
    Limit(Limit),
    /// A read failed. The program returns the store's own error.
    Storage,
    /// Ends the program with this [`Output::question`](crate::Output::question).
    Question(u8, Vec<Bytes>),
}

/// A part of the [`Budget`], or another limit with its text.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Changes,
    Memory,
    Work,
    Fixed(Cow<'static, str>),
}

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
    pub(crate) const NEEDS_V3: Self =
        Self::new("ERR this command needs the feature redis-programs-v3; finish the upgrade of all nodes");
    pub(crate) const VALUE_TOO_LARGE: Self = Self::limit(VALUE_EXCEEDED);
    pub(crate) const NAME_TOO_LONG: Self = Self::limit("ERR key exceeds the limit of 65536 bytes");
    pub(crate) const REPLY_TOO_LARGE: Self = Self::limit(REPLY_EXCEEDED);
    pub(crate) const TOO_MANY_MESSAGES: Self = Self::limit(MESSAGES_EXCEEDED);
    pub(crate) const TOO_MANY_UNSPILLED: Self =
        Self::limit("ERR a collection under this key is limited to 65536 elements, because it must stay one record");
    pub(crate) const DIVIDED_COLLECTION: Self =
        Self::limit("ERR a shard boundary divides this collection; merge the two shards");
    pub(crate) const CHANGES_TOO_LARGE: Self = Self::Limit(Limit::Changes);
    pub(crate) const TOO_MUCH_WORK: Self = Self::Limit(Limit::Work);
    pub(crate) const OUT_OF_TIME: Self = Self::limit(TIME_EXCEEDED);
    pub(crate) const TOO_MUCH_MEMORY: Self = Self::Limit(Limit::Memory);

    pub(crate) const fn new(text: &'static str) -> Self {
        Self::Command(Cow::Borrowed(text))
    }

    pub(crate) const fn limit(text: &'static str) -> Self {
        Self::Limit(Limit::Fixed(Cow::Borrowed(text)))
    }

    /// The text of the error reply in a program with this budget.
    pub(crate) fn into_text(self, budget: Budget) -> String {
        const ADVICE: &str = "use a cursor or a smaller range";
        let Budget { change_bytes, held_bytes, steps } = budget;
        match self {
            Self::Command(text) | Self::Limit(Limit::Fixed(text)) => text.into_owned(),
            Self::Limit(Limit::Changes) => {
                format!("{CHANGES_EXCEEDED} of {} MiB; write in smaller parts", change_bytes >> 20)
            }
            Self::Limit(Limit::Memory) => {
                format!("ERR command exceeds the memory limit of {} MiB; {ADVICE}", held_bytes >> 20)
            }
            Self::Limit(Limit::Work) => {
                format!("{WORK_EXCEEDED} of {steps} elements or {} MB; {ADVICE}", steps * BYTES_PER_STEP / 1_000_000)
            }
            Self::Storage | Self::Question(..) => "ERR the program was interrupted".to_owned(),
        }
    }

    pub(crate) fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Command(Cow::Owned(text))
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::Error(error.into_text(Budget::V1))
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
    [REPLY_EXCEEDED, CHANGES_EXCEEDED, WORK_EXCEEDED, MESSAGES_EXCEEDED, TIME_EXCEEDED]
        .iter()
        .any(|start| text.starts_with(start.as_bytes()))
}
