//! What Kv reads do with a record's attributes: they hide expired records and elements, and fetch the values of stubs.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Attributes, Engine};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::shard_call::Kind as Call;
use thermocline_proto::v1;
use thermocline_shard::host::{Consistency, Reading};
use thermocline_shard::operation::{self, Kind, Outcome};
use thermocline_shard::transaction::Shards;
use tonic::Status;

use super::ShardPlane;
use super::attempts::Attempts;
use super::calls::status_of;
use super::read::Source;
use crate::byte_bound::HeldBytes;
use crate::service::kv::read::ResponseSize;
use crate::service::kv::visibility::{ArchiveReader, Filter, STUBS_PER_FETCH, Visibility};
use crate::service::status::of_admission;

/// A scan may return records that expired up to this long ago. Otherwise every scan would write a log entry.
const SCAN_CLOCK_LAG_MS: u64 = 100;

impl ShardPlane {
    /// Sets where the values of stubs come from. Only the first call counts.
    pub(crate) fn set_archive(&self, reader: Arc<dyn ArchiveReader>) {
        self.archive.set(reader);
    }

    /// A stale read goes by this node's clock too, since it cannot count on a leader to log the time.
    pub(super) fn filter(&self, reading: &Reading<Engine>) -> Filter {
        let wall_ms = self.cluster.host.now_millis();
        let clock_ms = reading.clock_ms().max(reading.staleness().map_or(0, |_| wall_ms));
        Filter { clock_ms, wall_ms }
    }

    /// Corrects the results whose records have attributes, which `special` lists by index. Fetched values count against `budget`.
    pub(super) async fn apply_attributes(
        &self,
        reading: &Reading<Engine>,
        results: &mut [v1::GetResponse],
        special: Vec<(usize, Attributes)>,
        mut budget: Option<(ResponseSize, &mut HeldBytes)>,
    ) -> Result<(), Status> {
        let (filter, mut stubs) = (self.filter(reading), Vec::new());
        for (index, attributes) in special {
            let record = &mut results[index].record;
            match (filter.judge(attributes), record.as_ref()) {
                (Visibility::Hidden, _) => *record = None,
                (Visibility::Due, Some(due)) => {
                    let current = self
                        .inspect(v1::GetRequest { key: due.key.clone(), ..v1::GetRequest::default() })
                        .await?
                        .records
                        .pop();
                    *record = current.map(|v1::DetailedRecord { key, value, version, .. }| v1::Record {
                        key,
                        value,
                        version,
                    });
                }
                (Visibility::Stub, _) => stubs.push(index),
                _ => {}
            }
        }
        while !stubs.is_empty() {
            let wanted =
                stubs.iter().take(STUBS_PER_FETCH).filter_map(|index| results[*index].record.clone()).collect();
            let fetched = self.archive.fetch_some(wanted, true).await?;
            for (index, record) in stubs.drain(..fetched.len()).zip(fetched) {
                results[index].record = Some(record);
                if let Some((size, held)) = &mut budget {
                    let bytes = size.add(&results[index..=index])?;
                    self.local.requests.grow_soon(held, bytes, None).await.map_err(|error| of_admission(&error))?;
                }
            }
        }
        Ok(())
    }

    /// Reads one key of any shard, with its attributes. The page has its live record, if there is one.
    pub(crate) async fn inspect(&self, request: v1::GetRequest) -> Result<wire::Page, Status> {
        let v1::GetRequest { header, key, read } = request;
        let (call, zone) = (Call::Get(wire::ReadKey { key, read }), header.unwrap_or_default().zone);
        let Outcome::Page(mut page) = self.call_from(&call, zone).await.map_err(status_of)? else {
            return Err(Status::internal("the shard's replica answered a read without records"));
        };
        self.archive.fill(&mut page.records, true).await?;
        Ok(page)
    }

    /// As [`source`](Self::source). A scan cannot start over when it meets a due record, so it logs the time beforehand.
    pub(super) async fn scan_source(
        &self,
        attempts: &Attempts<'_>,
        consistency: Consistency,
    ) -> Result<Source, Status> {
        let (source, key) = (self.source(attempts, consistency).await?, attempts.keys.start());
        let Source::Local(resident, reading) = &source else { return Ok(source) };
        let Filter { clock_ms, wall_ms } = self.filter(reading);
        if resident.ledger().last_expiry_ms() <= clock_ms || wall_ms.saturating_sub(clock_ms) <= SCAN_CLOCK_LAG_MS {
            return Ok(source);
        }
        let ticked = self.execute(operation::new(Kind::Tick(Bytes::copy_from_slice(key)), None)).await;
        ticked.map_err(|failure| self.misrouted(status_of(failure), key))?;
        self.source(attempts, consistency).await
    }
}
