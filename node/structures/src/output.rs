//! What a program returns to the front end, in [`Effects::reply`](crate::Effects::reply).
//!
//! Replies alone are plain RESP. Anything more goes in an envelope, whose first byte starts no RESP value.

use bytes::{Buf, BufMut, Bytes};

use crate::options::take_database;
use crate::wire::{
    put_bytes, put_list, put_words, take_bytes, take_flag, take_list, take_option, take_text, take_words,
};

const ENVELOPE: u8 = 0;

/// A message to publish after the commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    /// The channel.
    pub channel: Bytes,
    /// The message.
    pub payload: Bytes,
    /// As by `SPUBLISH`.
    pub sharded: bool,
}

/// The request of a blocking command that found nothing, to wait and try again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// The longest wait; 0 means forever.
    pub timeout_ms: u64,
    /// The words of later attempts, with the command's name; empty if they stay the same.
    pub retry: Vec<Bytes>,
}

/// The decoded reply of a program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The encoded replies of the commands. Empty after a refusal, a question or a change to a watched key.
    pub replies: Bytes,
    /// The error, with its code, for which the whole program was discarded.
    pub refusal: Option<String>,
    /// The stored keys whose blocked clients should try again.
    pub ready: Vec<Bytes>,
    /// Keyspace notifications and the messages of scripts, in order.
    pub messages: Vec<Publication>,
    /// Set if the last command would block.
    pub block: Option<Block>,
    /// The database and words of a script's call that no shard can answer. The program has changed nothing, and must be
    /// sent again with an [`Answer`](crate::Answer).
    pub question: Option<(u8, Vec<Bytes>)>,
}

impl Output {
    /// Decodes the reply of a program of any version. A malformed envelope becomes a refusal.
    pub fn decode(reply: Bytes) -> Self {
        match reply.as_ref() {
            [ENVELOPE, ..] => Self::open(&mut reply.slice(1..))
                .unwrap_or_else(|| Self::refusing("ERR the program's reply is malformed")),
            _ => Self { replies: reply, ..Self::default() },
        }
    }

    /// The reply of a program that was discarded. `error` starts with its code.
    pub fn refused(error: &str) -> Bytes {
        Self::refusing(error).encode()
    }

    fn refusing(error: &str) -> Self {
        Self { refusal: Some(error.to_owned()), ..Self::default() }
    }

    pub(crate) fn encode(self) -> Bytes {
        let Self { replies, refusal, ready, messages, block, question } = self;
        if refusal.is_none() && ready.is_empty() && messages.is_empty() && block.is_none() && question.is_none() {
            return replies;
        }
        let mut out = vec![ENVELOPE];
        put_list(&mut out, refusal.as_slice(), |out, text| put_bytes(out, text.as_bytes()));
        put_words(&mut out, &ready);
        put_list(&mut out, &messages, |out, message| {
            put_bytes(out, &message.channel);
            put_bytes(out, &message.payload);
            out.push(message.sharded.into());
        });
        put_list(&mut out, block.as_slice(), |out, block| {
            out.put_u64(block.timeout_ms);
            put_words(out, &block.retry);
        });
        put_list(&mut out, question.as_slice(), |out, (database, words)| {
            out.push(*database);
            put_words(out, words);
        });
        put_bytes(&mut out, &replies);
        out.into()
    }

    fn open(input: &mut Bytes) -> Option<Self> {
        Some(Self {
            refusal: take_option(input, take_text)?,
            ready: take_words(input)?,
            messages: take_list(input, |input| {
                Some(Publication {
                    channel: take_bytes(input)?,
                    payload: take_bytes(input)?,
                    sharded: take_flag(input)?,
                })
            })?,
            block: take_option(input, |input| {
                Some(Block { timeout_ms: input.try_get_u64().ok()?, retry: take_words(input)? })
            })?,
            question: take_option(input, |input| Some((take_database(input)?, take_words(input)?)))?,
            replies: take_bytes(input)?,
        })
    }
}
