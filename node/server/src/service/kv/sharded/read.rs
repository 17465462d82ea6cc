//! Get, and the steps that all reads of a local replica share.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, KeyRange};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_shard::NodeId;
use thermocline_shard::host::{Consistency, ReadError, Reading, Resident};
pub(super) use thermocline_shard::operation::hull;
use thermocline_shard::raft::ReadIndexError;
use tonic::{Request, Status};

use super::attempts::{Access, Attempts};
use super::forward::within;
use super::{Place, Routed, ShardPlane};
use crate::service::kv::read::{answer, attributes_of};
use crate::service::{consistency, deadline, status};
use crate::telemetry::chain;

/// Where a read is served.
pub(super) enum Source {
    /// By a local replica, which is recent enough.
    Local(Arc<Resident<Engine>>, Reading<Engine>),
    /// By another node: the leader's, if the local replica knows it.
    Remote(Option<NodeId>),
}

impl ShardPlane {
    pub(in crate::service::kv) async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<v1::GetResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let v1::GetRequest { header, key, read } = request.into_inner();
        let routed = Routed::parse(header)?;
        let consistency = consistency::of(read)?;
        routed.key("key", &key)?;
        let keys = KeyRange::single(&key);
        let mut attempts = Attempts::new(&routed, &keys, Access::Read, deadline);
        loop {
            let outcome = match self.source(&attempts, consistency).await {
                Ok(Source::Local(resident, reading)) => {
                    self.unless_withdrawn(&resident, &key, self.get_local(&attempts, &resident, &reading, &key)).await
                }
                Ok(Source::Remote(leader)) => {
                    let key = key.clone();
                    let send = move |mut kv: KvClient<_>, header, timeout| async move {
                        kv.get(within(v1::GetRequest { header: Some(header), key, read }, timeout)).await
                    };
                    Box::pin(self.forward(&mut attempts, leader, send)).await
                }
                Err(status) => Err(status),
            };
            match outcome {
                Ok(response) => return Ok(response),
                Err(status) => attempts.retry(self, status).await?,
            }
        }
    }

    async fn get_local(
        &self,
        attempts: &Attempts<'_>,
        resident: &Resident<Engine>,
        reading: &Reading<Engine>,
        key: &Bytes,
    ) -> Result<v1::GetResponse, Status> {
        let record = match self.local.engine.get_cached(key) {
            Some(record) => Some(record),
            None => {
                let (engine, asked) = (self.local.engine.clone(), key.clone());
                let read = self.local.requests.run(key.len(), attempts.deadline, move || engine.get(&asked)).await;
                let read = read.map_err(|error| status::of_admission(&error))?;
                read.map_err(|error| self.unless_readable_elsewhere(status::of_engine(&error), key))?
            }
        };
        let special = attributes_of(record.as_ref());
        let mut response = answer(key.clone(), record);
        if let Some(attributes) = special {
            let results = std::slice::from_mut(&mut response);
            Box::pin(self.apply_attributes(reading, results, vec![(0, attributes)], None)).await?;
        }
        let staleness_ms = self.confirm(reading, key)?;
        self.count_read(attempts.routed, resident, std::iter::once(key.as_ref()));
        Ok(v1::GetResponse { staleness_ms, ..response })
    }

    /// Waits until a local replica can serve the read, or finds that another node has to.
    pub(super) async fn source(&self, attempts: &Attempts<'_>, consistency: Consistency) -> Result<Source, Status> {
        let (keys, key) = (attempts.keys, attempts.keys.start());
        let Place::Here(resident, _) = self.place(attempts.routed, keys)? else { return Ok(Source::Remote(None)) };
        if (consistency == Consistency::Leader || resident.replica().damage().defers_reads())
            && let Some(leader) = resident.replica().leader_node().filter(|node| *node != self.cluster.host.node())
        {
            return Ok(Source::Remote(Some(leader)));
        }
        let begun = match attempts.deadline {
            None => resident.begin_read(keys, consistency).await,
            Some(deadline) => {
                tokio::time::timeout_at(deadline, resident.begin_read(keys, consistency)).await.map_err(|_| {
                    Status::deadline_exceeded("a quorum did not confirm the shard's leader before the deadline")
                })?
            }
        };
        let group = || resident.replica().group();
        let leader = match begun {
            Ok(reading) => return Ok(Source::Local(resident, reading)),
            Err(ReadError::NotLeader { leader, .. }) => leader,
            Err(ReadError::Unproven { source: ReadIndexError::NoData { .. }, .. }) => group().leader,
            Err(ReadError::OutOfRange { .. }) => return Err(self.changed(key)),
            Err(ReadError::Frozen { .. }) => return Err(self.frozen(key)),
            // The local replica is behind or gone. A client that routes picks another one itself.
            Err(_) if attempts.routed.is_unrouted() => group().leader,
            Err(error) => return Err(self.misrouted(Status::unavailable(chain(&error)), key)),
        };
        Ok(Source::Remote(leader.and_then(|leader| group().members.get(&leader).map(|member| member.node))))
    }

    /// Checks that the replica's state was not replaced during the read, and returns the staleness for the response.
    pub(super) fn confirm(&self, reading: &Reading<Engine>, key: &[u8]) -> Result<u64, Status> {
        reading.confirm().map_err(|error| self.misrouted(Status::unavailable(error.to_string()), key))?;
        Ok(consistency::staleness_ms(reading.staleness()))
    }

    /// Adds a read to the shard's load statistics.
    pub(super) fn count_read<'a>(
        &self,
        routed: &Routed,
        resident: &Resident<Engine>,
        keys: impl Iterator<Item = &'a [u8]>,
    ) {
        let figures = &self.cluster.figures;
        figures.used(resident.shard(), false, figures.name(keys, &routed.header.zone));
    }
}
