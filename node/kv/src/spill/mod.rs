//! Replaces a leader's device read with a follower read on another replica of the shard.
//!
//! The request itself stays on the leader, with its permit, locks, expiry and write stamps. A follower read never spills.

mod targets;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use thermocline_engine::{Attributes, MAX_TIERS, Record, RecordType, Value};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::Consistency;
use thermocline_shard::operation::Outcome;
use thermocline_shard::raft::GroupView;
use thermocline_shard::{NodeId, Role};
use tokio::time::{Instant, timeout_at};

use self::targets::{Slot, Targets};
use crate::backlog::Backlog;
use crate::environment::{Feature, Node};
use crate::reader::{Miss, Spill};
use crate::{Call, Context, Router};

/// A replica that lacks more log entries, or has been silent for longer, gets no reads.
const MAX_LAG: u64 = 256;
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// A peer gets this long, plus twice the expected local latency.
const BASE_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_TIMEOUT: Duration = Duration::from_secs(2);

/// Spills to the followers and read replicas of the shards that this node leads.
pub(crate) struct ReplicaSpill {
    node: Arc<dyn Node>,
    router: Arc<Router>,
    /// By local tier.
    targets: [Mutex<Targets>; MAX_TIERS],
}

/// Frees its slot also if the request is cancelled.
struct InFlight<'a> {
    targets: &'a Mutex<Targets>,
    slot: Slot,
    /// `None` until the read ends.
    is_served: Option<bool>,
}

impl InFlight<'_> {
    const fn finish(&mut self, is_served: bool) {
        self.is_served = Some(is_served);
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        match self.is_served {
            Some(is_served) => self.targets.lock().finish(self.slot, is_served, Instant::now()),
            None => self.targets.lock().cancel(self.slot),
        }
    }
}

impl ReplicaSpill {
    pub(crate) fn new(node: Arc<dyn Node>, router: Arc<Router>) -> Self {
        Self { node, router, targets: Default::default() }
    }

    async fn read_elsewhere(&self, miss: Miss<'_>, backlog: Backlog) -> Option<Option<Record>> {
        // Released nodes serve the call only as leaders.
        if miss.key[..] >= *FIRST_OWN_KEY || self.node.require(Feature::RequestCore).is_err() {
            return None;
        }
        let resident = self.router.topology().resident(miss.key)?;
        let (group, targets, now) = (resident.replica().group(), self.targets.get(miss.tier)?, Instant::now());
        let slot = targets.lock().start(candidates(&group), backlog, now)?;
        let mut in_flight = InFlight { targets, slot, is_served: None };
        let end = now + timeout(backlog, miss.deadline.map(|deadline| deadline.saturating_duration_since(now)));
        let read = async {
            let record = self.follower_read(slot.node, miss.key, end).await?;
            // The peer may have been ahead. After this barrier, the local write stamps cover every write that it has seen.
            let barrier = resident.begin_read_keys(std::slice::from_ref(miss.key), Consistency::Leader);
            barrier.await.is_ok().then_some(record)
        };
        let record = timeout_at(end, read).await.ok().flatten();
        in_flight.finish(record.is_some());
        stored(record?).inspect(|_| self.node.count_spilled_read(resident.shard()))
    }

    async fn follower_read(&self, node: NodeId, key: &Bytes, end: Instant) -> Option<v1::DetailedRecord> {
        let read = Some(v1::ReadOptions { consistency: v1::Consistency::Follower.into(), max_staleness_ms: 0 });
        let call = Call::GetMany(wire::ReadKeys { keys: vec![key.clone()], read, ..wire::ReadKeys::default() });
        // The caller gives up first. Otherwise the router would take a slow device for a dead node.
        let context = Context { is_forwarded: true, deadline: Some(end + MAX_TIMEOUT), ..Context::default() };
        match self.router.try_read(&context, node, &call).await {
            Ok(Outcome::Page(mut page)) => page.records.pop(),
            _ => None,
        }
    }
}

impl Spill for ReplicaSpill {
    fn read<'a>(&'a self, miss: Miss<'a>, backlog: Backlog) -> BoxFuture<'a, Option<Option<Record>>> {
        Box::pin(self.read_elsewhere(miss, backlog))
    }
}

/// The nodes of the other data replicas that keep up. Only a leader knows any.
fn candidates(group: &GroupView) -> impl Iterator<Item = NodeId> {
    let own = group.members.get(&group.replica).map(|member| member.node);
    group.members.iter().filter_map(move |(replica, member)| {
        let keeps_up = group.lag(*replica)? <= MAX_LAG && group.answered_within(MAX_SILENCE, *replica);
        (keeps_up && member.role == Role::Data && Some(member.node) != own).then_some(member.node)
    })
}

/// Leaves half of the request's remaining time for the local read.
fn timeout(backlog: Backlog, remaining: Option<Duration>) -> Duration {
    let wait = Duration::try_from_secs_f64(2.0 * backlog.expected_seconds).unwrap_or(MAX_TIMEOUT);
    BASE_TIMEOUT.saturating_add(wait).min(MAX_TIMEOUT).min(remaining.unwrap_or(Duration::MAX) / 2)
}

/// A page's record as the engine returns it. `None` if the peer hid it as expired: the leader judges that by its own clock.
fn stored(record: v1::DetailedRecord) -> Option<Option<Record>> {
    let v1::DetailedRecord { value, version, expires_at_ms, r#type, .. } = record;
    if version == 0 {
        return (expires_at_ms == 0).then_some(None);
    }
    let attributes = Attributes { expires_at_ms, record_type: RecordType::from_number(r#type)?, visible_version: 0 };
    Some(Some(Record { value: Value::with_attributes(value, attributes), version }))
}

#[cfg(test)]
mod tests {
    use thermocline_shard::ReplicaId;
    use thermocline_shard::operation::detailed;
    use thermocline_shard::raft::Member;

    use super::*;

    #[test]
    fn witnesses_and_lagging_or_silent_replicas_get_no_reads() {
        let mut group = GroupView { replica: ReplicaId(1), last: 1000, ..GroupView::default() };
        for (id, role, matched, silent_seconds) in [
            (1, Role::Data, Some(1000), 0),
            (2, Role::Data, Some(990), 0),
            (3, Role::Witness, Some(1000), 0),
            (4, Role::Data, Some(10), 0),
            (5, Role::Data, None, 0),
            (6, Role::Data, Some(1000), 3),
        ] {
            group.members.insert(ReplicaId(id), Member { node: NodeId(id), role });
            group.matched.insert(ReplicaId(id), matched);
            group.answered_ago.insert(ReplicaId(id), Duration::from_secs(silent_seconds));
        }
        assert_eq!(candidates(&group).collect::<Vec<_>>(), [NodeId(2)]);
    }

    #[test]
    fn a_record_keeps_its_attributes_and_an_expired_one_is_left_to_the_leader() {
        let expired = || v1::DetailedRecord { expires_at_ms: 9, ..v1::DetailedRecord::default() };
        let stub = v1::DetailedRecord { version: 7, r#type: v1::RecordType::Archived.into(), ..expired() };
        assert_eq!(detailed(Bytes::new(), stored(stub.clone()).flatten().unwrap()), stub);
        assert_eq!(stored(v1::DetailedRecord::default()), Some(None));
        assert_eq!(stored(expired()), None);
    }
}
