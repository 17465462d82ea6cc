//! What a version 2 program knows about the session that sent it.

use bytes::{Buf, BufMut, Bytes};

use crate::error::{Result, excerpt};
use crate::keys::DATABASES;
use crate::wire::{put_bytes, put_list, put_words, take_bytes, take_flag, take_list, take_option, take_words};

/// The settings of a version 2 program. They are part of its code, so replicas agree on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The database of the first command.
    pub database: u8,
    /// A `MULTI` block: exceeding a limit discards all of it, and no command blocks.
    pub atomic: bool,
    /// Multiplies the limits on changes, memory and work. It is clamped to `1..=4`.
    pub scale: u8,
    /// The keyspace notifications to produce.
    pub events: u16,
    /// The names that scripts and `SORT` patterns may access; `None` allows all.
    pub grants: Option<Vec<Grant>>,
    /// The answers to the questions of earlier runs.
    pub answers: Vec<Answer>,
    /// The program has version 3, which every node must support. It is encoded as the program's version.
    pub is_v3: bool,
}

/// Access to the names with a prefix, in every database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The start of the names.
    pub prefix: Bytes,
    /// Allows writes as well as reads.
    pub writes: bool,
}

/// The front end's answer to an [`Output::question`](crate::Output::question).
///
/// | Words | Reply |
/// |---|---|
/// | `keys`, pattern | The matching names |
/// | `dbsize` | The number of keys, in decimal |
/// | `randomkey` | One name, or none |
/// | `info`, sections | The text |
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The database of the question.
    pub database: u8,
    /// The words of the question.
    pub words: Vec<Bytes>,
    /// The strings of the reply.
    pub reply: Vec<Bytes>,
}

impl Options {
    /// Checks an access to a key or channel that the front end could not foresee.
    pub(crate) fn authorize(&self, name: &[u8], write: bool) -> Result<()> {
        let covers = |grant: &Grant| name.starts_with(&grant.prefix) && (grant.writes || !write);
        if self.grants.as_ref().is_none_or(|grants| grants.iter().any(covers)) {
            return Ok(());
        }
        let action = if write { "write" } else { "read" };
        Err(format!("NOPERM this user has no permission to {action} '{}'", excerpt(name)).into())
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.database, self.atomic.into(), self.scale]);
        out.put_u16(self.events);
        put_list(out, self.grants.as_slice(), |out, grants| {
            put_list(out, grants, |out, grant| {
                put_bytes(out, &grant.prefix);
                out.push(grant.writes.into());
            });
        });
        put_list(out, &self.answers, |out, answer| {
            out.push(answer.database);
            put_words(out, &answer.words);
            put_words(out, &answer.reply);
        });
    }

    pub(crate) fn decode(input: &mut Bytes, is_v3: bool) -> Option<Self> {
        let grant = |input: &mut Bytes| Some(Grant { prefix: take_bytes(input)?, writes: take_flag(input)? });
        Some(Self {
            database: take_database(input)?,
            atomic: take_flag(input)?,
            scale: input.try_get_u8().ok()?,
            events: input.try_get_u16().ok()?,
            grants: take_option(input, |input| take_list(input, grant))?,
            answers: take_list(input, |input| {
                Some(Answer { database: take_database(input)?, words: take_words(input)?, reply: take_words(input)? })
            })?,
            is_v3,
        })
    }
}

pub(crate) fn take_database(input: &mut Bytes) -> Option<u8> {
    input.try_get_u8().ok().filter(|database| *database < DATABASES)
}
