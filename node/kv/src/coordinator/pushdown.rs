//! Sends the commands of a read-only program that need a large collection to its shard's leader, so that no element travels.
//!
//! Each part watches the heads that the coordinator has read at one moment. Every write to a collection rewrites its head, so a part
//! that runs sees the data of that moment.

use std::collections::BTreeSet;

use bytes::Bytes;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::RecordType;
use thermocline_shard::operation::Outcome;
use thermocline_shard::program::staging_key;
use thermocline_shard::transaction::{Failure, Shards};
use thermocline_structures::{Partition, Program, has_elements};

use super::view::Heads;
use crate::{Call, Dispatcher, Result};

/// The parts run one after the other until their replies have this size. A program with more is evaluated whole, within its limits.
const MAX_REPLY_BYTES: usize = 8 << 20;

/// A program with a part for each shard whose large collections it reads.
pub(super) struct Pushdown(Partition);

pub(super) enum Pushed {
    /// The reply of the whole program.
    Reply(Bytes),
    /// A head has changed.
    Conflict,
    /// The program must be evaluated whole.
    Declined,
}

impl Pushdown {
    /// `None` if no command has a large collection among keys that share a shard.
    pub(super) fn plan(dispatcher: &Dispatcher, program: &wire::Program, heads: &Heads) -> Option<Self> {
        let is_large = |key: &&Bytes| {
            heads.record(key).is_some_and(|head| head.r#type() == RecordType::Collection && has_elements(&head.value))
        };
        // This spares most programs the decoding.
        heads.keys.iter().find(is_large)?;
        let shard_of = |keys: &[Bytes]| {
            let end = dispatcher.shard_end(keys.iter().find(is_large)?);
            keys.iter().all(|key| dispatcher.shard_end(key) == end).then_some(end)
        };
        Partition::new(&program.code, shard_of).map(Self)
    }

    /// The commands that the coordinator evaluates itself.
    pub(super) fn rest(&self) -> wire::Program {
        encode(self.0.parts[0].clone())
    }

    /// Runs the other parts. `rest` is the reply of [`Self::rest`].
    pub(super) async fn finish(self, dispatcher: &Dispatcher, heads: &Heads, rest: Bytes) -> Result<Pushed> {
        let pool = dispatcher.replicas().reader().pool();
        let (mut replies, mut memory, mut bytes) = (vec![rest], pool.answer_bytes(), 0);
        for part in &self.0.parts[1..] {
            let reply = match dispatcher.call(&Call::Query(watching(part, heads))).await {
                Ok(outcome) if staging_key(&outcome).is_some() => return Ok(Pushed::Declined),
                Ok(Outcome::Reply(reply)) if reply.is_empty() => return Ok(Pushed::Conflict),
                Ok(Outcome::Reply(reply)) if bytes + reply.len() <= MAX_REPLY_BYTES => reply,
                Ok(_) | Err(Failure::SpansShards(_)) => return Ok(Pushed::Declined),
                Err(failure) => return Err(failure.into()),
            };
            pool.grow(&mut memory, reply.len())?;
            bytes += reply.len();
            replies.push(reply);
        }
        Ok(self.0.merge(replies).map_or(Pushed::Declined, Pushed::Reply))
    }
}

fn watching(part: &Program, heads: &Heads) -> wire::Program {
    let mut watching = part.clone();
    for key in BTreeSet::from_iter(part.keys()) {
        watching.watch(key.clone(), heads.record(key).map(|head| head.version));
    }
    encode(watching)
}

fn encode(program: Program) -> wire::Program {
    let (keys, code) = program.into_parts();
    wire::Program { keys, code, ..wire::Program::default() }
}
