//! Applies writes exactly once and in order, whichever node or connection fails.
//!
//! A node resolves a write whose leader fails, but a client whose own node fails learns nothing. So each block also sets the lane's
//! *marker*, a key that counts the writes applied, and watches it. The marker shows where to continue, and a late attempt aborts.

use bytes::Bytes;
use futures::future::join_all;
use redis::{Value, from_redis_value, pipe};
use thermocline_structures::keys::DATABASES;

use super::{
    error::{Error, Result, reply_text},
    port::{Port, Setback, push, successful},
    round::{Block, Capacity, Round},
    write::{Purpose, Write},
};

/// The database that applications use least.
pub(super) const MARKER_DATABASE: u8 = DATABASES - 1;
/// Starts the name of a marker, after the prefix.
pub(super) const MARKER_NAME: &str = "thermoctl:follow:";
/// Removes the markers of an import that was killed.
const MARKER_TTL_SECONDS: u32 = 86_400;

/// The lanes of one import.
pub(super) struct Lanes {
    lanes: Vec<Lane>,
    pub capacity: Capacity,
}

impl Lanes {
    /// The names of the markers start with `stem`.
    pub(super) fn new(capacity: Capacity, stem: &[u8], port: impl Fn() -> Port) -> Self {
        let marker = |index: usize| [stem, index.to_string().as_bytes()].concat().into();
        let lanes = (0..capacity.lanes).map(|index| Lane { port: port(), marker: marker(index), position: 0 });
        Self { lanes: lanes.collect(), capacity }
    }

    /// Returns each write with its reply, which is nil if it was lost.
    pub(super) async fn apply(&mut self, round: Round) -> Result<Vec<(Write, Value)>> {
        let work = self.lanes.iter_mut().zip(round.schedule(self.capacity));
        let results = join_all(work.map(|(lane, blocks)| lane.apply(blocks))).await;
        Ok(results.into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// A command on all markers.
    pub(super) fn on_markers(&self, command: &'static str) -> Vec<Bytes> {
        [command.into()].into_iter().chain(self.lanes.iter().map(|lane| lane.marker.clone())).collect()
    }
}

struct Lane {
    port: Port,
    marker: Bytes,
    /// The number of writes in all earlier blocks.
    position: u64,
}

impl Lane {
    async fn apply(&mut self, blocks: Vec<Block>) -> Result<Vec<(Write, Value)>> {
        let mut applied = Vec::new();
        for block in blocks {
            let replies = Box::pin(self.apply_block(&block)).await;
            // Also after a failure, so that the marker never counts a later block's writes.
            self.position += block.len() as u64;
            for (write, reply) in block.into_iter().zip(replies?) {
                if let Value::ServerError(error) = &reply
                    && (write.purpose, error.code()) != (Purpose::Deadline, "WRONGTYPE")
                {
                    return Err(Error::command(&write.label(), reply_text(error)));
                }
                applied.push((write, reply));
            }
        }
        Ok(applied)
    }

    /// Halves a block that the cluster refuses. A write that is refused even so runs alone, outside a transaction, where the limits
    /// are wider. The empty transaction before it fences the earlier attempts.
    async fn apply_block(&mut self, block: &[Write]) -> Result<Vec<Value>> {
        let (mut replies, mut size, mut retries) = (Vec::new(), block.len(), self.port.retries());
        while replies.len() < block.len() {
            let mut outcome = self.commit(block, size, &mut replies).await;
            if let (Ok(()), 0, Some(write)) = (&outcome, size, block.get(replies.len())) {
                outcome = match self.port.call(write.database, &write.words).await {
                    Err(Setback::Unknown(_)) => {
                        return Err(Error::Resync("the outcome of a very large write is unknown"));
                    }
                    called => called.map(|reply| replies.push(reply)),
                };
                size = if outcome.is_ok() { block.len() } else { 0 };
            }
            match outcome {
                Ok(()) => retries = self.port.retries(),
                Err(Setback::Busy(cause)) if size > 0 && cause.starts_with("OOM") => size /= 2,
                Err(Setback::Busy(cause) | Setback::Unknown(cause)) => retries.pause(cause).await?,
                Err(Setback::Refused(_)) if size > 0 => size /= 2,
                Err(Setback::Refused(reason)) => {
                    return block
                        .get(replies.len())
                        .map_or(Ok(replies), |write| Err(Error::command(&write.label(), reason)));
                }
            }
        }
        Ok(replies)
    }

    /// Commits up to `size` of the writes that are not applied. `replies` grows by one for each write that is.
    async fn commit(&mut self, block: &[Write], size: usize, replies: &mut Vec<Value>) -> Result<(), Setback> {
        let applied = self.begin().await.inspect_err(|_| self.port.disconnect())?.saturating_sub(self.position);
        replies.resize((applied as usize).clamp(replies.len(), block.len()), Value::Nil);
        let end = block.len().min(replies.len() + size);
        let (mut commands, mut database, mut positions) = (pipe(), MARKER_DATABASE, Vec::new());
        for write in &block[replies.len()..end] {
            if std::mem::replace(&mut database, write.database) != database {
                commands.cmd("SELECT").arg(database);
            }
            positions.push(commands.len());
            push(&mut commands, &write.words);
        }
        commands.cmd("SELECT").arg(MARKER_DATABASE);
        commands.cmd("SET").arg((self.marker.as_ref(), self.position + end as u64, "EX", MARKER_TTL_SECONDS));
        let reply = self.port.send(commands.cmd("EXEC")).await?.pop().unwrap_or(Value::Nil);
        let Value::Array(results) = successful(reply)? else {
            return Err(Setback::Busy("the transaction was aborted".to_owned()));
        };
        let results = results.into_iter().enumerate().filter(|(at, _)| positions.binary_search(at).is_ok());
        replies.extend(results.map(|(_, result)| result));
        Ok(())
    }

    /// Opens a transaction that depends on the marker, and returns the marker.
    async fn begin(&mut self) -> Result<u64, Setback> {
        let (mut commands, marker) = (pipe(), self.marker.as_ref());
        commands.cmd("SELECT").arg(MARKER_DATABASE).cmd("WATCH").arg(marker).cmd("GET").arg(marker).cmd("MULTI");
        let replies = self.port.send(&commands).await?.into_iter().map(successful).collect::<Result<_, _>>()?;
        let parsed = from_redis_value::<((), (), Option<u64>, ())>(Value::Array(replies));
        parsed.map(|((), (), marker, ())| marker.unwrap_or(0)).map_err(|error| Setback::Refused(error.to_string()))
    }
}
