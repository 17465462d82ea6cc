//! Streams a range of a shard from one snapshot. Later splits, moves and leader changes do not affect the stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use thermocline_cluster::{Cluster, Lines};
use thermocline_engine::{Engine, TieredRecord};
use thermocline_kv::range::StoredPages;
use thermocline_kv::visibility::Stub;
use thermocline_kv::{ErrorKind, KvError, Result, Store};
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::ShardDescriptor;
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::operation::api_type;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use xxhash_rust::xxh3::xxh3_128;

use super::{Backups, user_key};
use crate::calls::blocking;
use crate::feed::changed;

const MESSAGE_BYTES: usize = 2 << 20;
const FAILOVER: Duration = Duration::from_secs(5);

type Item = Result<v1::ExportShardResponse>;

impl Backups {
    pub async fn export(
        &self,
        request: &v1::ExportShardRequest,
        may_forward: bool,
    ) -> Result<BoxStream<'static, Item>> {
        user_key(&request.start)?;
        let Some((resident, descriptor)) = self.led(&request.start) else {
            let send = |mut client: BackupsClient<_>| async move { client.export_shard(request.clone()).await };
            let stream = self.forward(may_forward, &request.start, Lines::backups, send).await?;
            return Ok(stream.err_into().take_until(self.stop.clone().cancelled_owned()).boxed());
        };
        let permit = self.admit()?;
        let export = match self.begin_export(&resident, &descriptor, request).await {
            Ok(export) => export,
            Err(error) => return Err(after_failover(&self.cluster, &resident, error).await),
        };
        let (sender, receiver) = mpsc::channel(1);
        let (store, cluster) = (Arc::clone(&self.store), Arc::clone(&self.cluster));
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if let Err(error) = export.send(&store, &sender).await {
                // This fails only if the caller is gone.
                let _ = sender.send(Err(after_failover(&cluster, &resident, error).await)).await;
            }
            drop(permit);
        }));
        Ok(ReceiverStream::new(receiver).boxed())
    }

    async fn begin_export(
        &self,
        resident: &Arc<Resident<Engine>>,
        descriptor: &ShardDescriptor,
        request: &v1::ExportShardRequest,
    ) -> Result<Export> {
        let range = descriptor.range.from_key(&request.start);
        let tail = self.cluster.journal.tail(resident.replica().id()).ok_or_else(changed)?;
        let (engine, now_ms) = (Arc::clone(self.cluster.host.store()), self.cluster.host.now_millis());
        let pages = self.store.ranges().stored(resident, range.clone(), Consistency::Leader, tail, now_ms).await?;
        let next_key = Bytes::copy_from_slice(range.end().unwrap_or(FIRST_OWN_KEY));
        let (size, heat) = blocking(move || Ok((engine.range_size(&range)?, engine.heat_digest(&range)))).await?;
        let log = [descriptor.shard.0, descriptor.epoch.0, resident.replica().group().term, pages.position()];
        let state = state_digest(&self.cluster.id, &request.start, log, &size.tier_bytes);
        let (etag, not_modified) = (format!("{state}-{now_ms}"), still_applies(&request.if_none_match, &state, now_ms));
        let end = v1::ExportEnd { next_key, highest_version: 0, heat: heat.into(), etag, not_modified };
        Ok(Export { pages, estimated_records: size.records, end })
    }
}

/// `log` identifies the last applied entry. Tier moves bypass the log, so each tier's percentage counts too.
fn state_digest(cluster_id: &str, start: &[u8], log: [u64; 4], tier_bytes: &[u64]) -> String {
    let total = tier_bytes.iter().sum::<u64>().max(1);
    let shares: Vec<u64> = tier_bytes.iter().map(|bytes| (bytes * 100 + total / 2) / total).collect();
    let state = format!("{cluster_id} {start:?} {log:?} {shares:?}");
    format!("{:032x}", xxh3_128(state.as_bytes()))
}

/// An export under a clock that was ahead has left out records that are still alive.
fn still_applies(etag: &str, state: &str, now_ms: u64) -> bool {
    etag.split_once('-').is_some_and(|(old, at)| old == state && at.parse::<u64>().is_ok_and(|at| at <= now_ms))
}

/// Has the caller export a shard again if an intact replica can take over. It does so at once, so this waits for the new leader,
/// or for the patch of this one.
async fn after_failover(cluster: &Cluster, resident: &Resident<Engine>, error: KvError) -> KvError {
    if !cluster.fails_over(resident, &error) {
        return error;
    }
    let deadline = Instant::now() + FAILOVER;
    let replica = resident.replica();
    while replica.leads() && cluster.host.fitness().is_damaged(replica.id()) && Instant::now() < deadline {
        tokio::time::sleep(FAILOVER / 100).await;
    }
    ErrorKind::Unavailable.error(error.message())
}

struct Export {
    pages: StoredPages,
    estimated_records: u64,
    end: v1::ExportEnd,
}

impl Export {
    async fn send(self, store: &Store, sender: &mpsc::Sender<Item>) -> Result<()> {
        let Self { mut pages, estimated_records, mut end } = self;
        let (position, shard_end) = (pages.position(), end.next_key.clone());
        let send = async |records, end| {
            let message =
                v1::ExportShardResponse { records, estimated_records, end, position, shard_end: shard_end.clone() };
            sender.send(Ok(message)).await.map_err(|_| ErrorKind::Cancelled.error("the caller has closed the export"))
        };
        if end.not_modified {
            return send(Vec::new(), Some(end)).await;
        }
        loop {
            let page = pages.next(MESSAGE_BYTES).await?;
            end.highest_version = end.highest_version.max(page.highest_version);
            let mut records = VecDeque::from(page.records);
            // An empty page is sent too, so that the caller sees progress.
            send(next_message(store, &mut records).await?, None).await?;
            while !records.is_empty() {
                send(next_message(store, &mut records).await?, None).await?;
            }
            if page.next.is_none() {
                return send(Vec::new(), Some(end)).await;
            }
        }
    }
}

/// Takes the records of one message, with the values of stubs from the archive.
async fn next_message(store: &Store, records: &mut VecDeque<TieredRecord>) -> Result<Vec<v1::TieredRecord>> {
    let (mut message, mut bytes) = (Vec::new(), 0);
    while bytes < MESSAGE_BYTES {
        if records.front().is_some_and(Stub::is_stub) {
            store.archived().fill_some(records.iter_mut().collect(), false).await?;
        }
        let Some(TieredRecord { key, value, rank, reads, attributes, .. }) = records.pop_front() else { break };
        bytes += key.len() + value.len();
        let (expires_at_ms, r#type) = (attributes.expires_at_ms, api_type(attributes.record_type).into());
        message.push(v1::TieredRecord { key, value, rank, reads: reads.into(), expires_at_ms, r#type });
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_survives_a_compaction_but_no_write_tier_move_or_clock_reset() {
        let state = |position, tier_bytes: [u64; 2]| state_digest("id", b"", [1, 1, 1, position], &tier_bytes);
        let etag = format!("{}-50", state(7, [1, 1000]));
        assert!(still_applies(&etag, &state(7, [0, 900]), 60));
        assert!(!still_applies(&etag, &state(8, [1, 1000]), 60));
        assert!(!still_applies(&etag, &state(7, [100, 900]), 60));
        assert!(!still_applies(&etag, &state(7, [1, 1000]), 40));
        assert!(!still_applies("", &state(7, [0, 0]), 60));
    }
}
