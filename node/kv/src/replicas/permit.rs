//! Decides whether a local replica is recent enough for a read: at once under a lease, and otherwise after a read barrier.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, KeyRange, chain};
use thermocline_shard::host::{Consistency, ReadError, Reading, Resident};
use thermocline_shard::raft::ReadIndexError;

use super::{Replicas, Served};
use crate::admission::until;
use crate::visibility::Filter;
use crate::{Context, ErrorKind, KvError, Result, tick};

/// Allows a read of a local replica. The result holds only if [`Replicas::confirm`] says so afterwards.
pub struct Permit {
    pub resident: Arc<Resident<Engine>>,
    pub(super) reading: Reading<Engine>,
}

impl Permit {
    /// Resolves if the replica withdraws because a disk has failed. A read that waits for that disk may never end.
    pub async fn withdrawal(&self) -> KvError {
        tick::next().await;
        Box::pin(self.resident.replica().withdrawal()).await;
        ErrorKind::Unavailable.error("a disk of this node has failed; another replica serves the shard")
    }
}

/// A staleness as responses give it: rounded up, because 0 means that the read was linearizable.
pub fn staleness_ms(staleness: Option<Duration>) -> u64 {
    let whole = |age: Duration| u64::try_from(age.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    staleness.map_or(0, |age| whole(age).max(1))
}

impl Replicas {
    /// Waits until a local replica can serve a read of `range`, or of only `keys` within it.
    pub async fn permit(
        &self,
        context: &Context,
        range: &KeyRange,
        keys: Option<&[Bytes]>,
        consistency: Consistency,
    ) -> Result<Served<Permit>> {
        let Some((resident, _)) = self.router.place(context, range)? else { return Ok(Served::Elsewhere(None)) };
        if consistency == Consistency::Leader
            && let Some(reading) = keys.and_then(|keys| resident.try_begin_read(keys.iter().map(Bytes::as_ref)))
        {
            return Ok(Served::Here(Permit { resident, reading }));
        }
        if (consistency == Consistency::Leader || resident.replica().damage().defers_reads())
            && let Some(leader) = resident.replica().leader_node().filter(|node| *node != self.router.topology().me())
        {
            return Ok(Served::Elsewhere(Some(leader)));
        }
        Box::pin(self.await_permit(context, resident, range, keys, consistency)).await
    }

    async fn await_permit(
        &self,
        context: &Context,
        resident: Arc<Resident<Engine>>,
        range: &KeyRange,
        keys: Option<&[Bytes]>,
        consistency: Consistency,
    ) -> Result<Served<Permit>> {
        let begun = match keys {
            Some(keys) => until(context.deadline, resident.begin_read_keys(keys, consistency)).await,
            None => until(context.deadline, resident.begin_read(range, consistency)).await,
        };
        let late =
            || ErrorKind::DeadlineExceeded.error("a quorum did not confirm the shard's leader before the deadline");
        let (key, group) = (range.start(), || resident.replica().group());
        let leader = match begun.ok_or_else(late)? {
            Ok(reading) => return Ok(Served::Here(Permit { resident, reading })),
            Err(ReadError::NotLeader { leader, .. }) => leader,
            Err(ReadError::Unproven { source: ReadIndexError::NoData { .. }, .. }) => group().leader,
            Err(ReadError::OutOfRange { .. }) => return Err(self.router.changed(key)),
            Err(ReadError::Frozen { .. }) => return Err(self.router.frozen(key)),
            // The local replica is behind or gone. A client that routes picks another one itself.
            Err(_) if context.is_unrouted() => group().leader,
            Err(error) => return Err(self.router.unavailable(chain(&error), key)),
        };
        Ok(Served::Elsewhere(leader.and_then(|leader| group().members.get(&leader).map(|member| member.node))))
    }

    /// Checks that the replica's state was not replaced during a read, and returns the read's staleness.
    pub fn confirm(&self, permit: &Permit, key: &[u8]) -> Result<u64> {
        permit.reading.confirm().map_err(|error| self.router.unavailable(error.to_string(), key))?;
        Ok(staleness_ms(permit.reading.staleness()))
    }

    /// The times by which a read judges expiry. A stale read goes by this node's clock too: it cannot count on a leader to log the time.
    pub fn filter(&self, permit: &Permit) -> Filter {
        let (reading, wall_ms) = (&permit.reading, self.node.time().earliest_ms);
        Filter { clock_ms: reading.clock_ms().max(reading.staleness().map_or(0, |_| wall_ms)), wall_ms }
    }

    /// Adds a read to the shard's load statistics.
    pub fn count_read<'a>(&self, context: &Context, permit: &Permit, keys: impl IntoIterator<Item = &'a [u8]>) {
        self.node.count(permit.resident.shard(), false, context, &mut keys.into_iter());
    }
}
