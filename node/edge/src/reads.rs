//! Reads. A stale read is served from the cache if that is provably fresh enough. Everything else is a linearizable upstream read.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_proto::{MAX_KEY_BYTES, MAX_RESPONSE_METADATA, v1};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Status};

use crate::cache::{Cached, MAX_VALUE_BYTES, Record};
use crate::clock::{age_ms, earliest};
use crate::{Connection, Edge};

/// The fills that one batch or preload runs at once, and those in the background.
const CONCURRENT_FILLS: usize = 64;
/// The size limit of their responses, which bounds their memory.
const CACHEABLE_RESPONSE_BYTES: usize = MAX_VALUE_BYTES + MAX_KEY_BYTES + 128;
/// The longest wait for another request's fill of the same key.
const COALESCING_TIMEOUT: Duration = Duration::from_secs(1);

impl Edge {
    /// Serves a Get that has been validated and authorized.
    ///
    /// # Errors
    /// The upstream failure, if the cache cannot serve the read.
    pub async fn get(&self, request: v1::GetRequest, deadline: Option<Instant>) -> Result<v1::GetResponse, Status> {
        let Some(bound) = bound_ms(request.read) else {
            self.counters.bypassed.add(1);
            let send = |to: Connection, request| async move { to.kv().get(request).await };
            return self.upstream.read(request, deadline, send).await;
        };
        let (cached, staleness_ms) = self.read(&request.key, bound, deadline).await?;
        Ok(v1::GetResponse { staleness_ms, ..response(&request.key, cached) })
    }

    /// As [`get`](Self::get), with the record's type and expiry. The TTL of a stale read is a lower bound.
    ///
    /// # Errors
    /// The upstream failure, if the cache cannot serve the read.
    pub async fn inspect(
        &self,
        request: v1::GetRequest,
        deadline: Option<Instant>,
    ) -> Result<v1::InspectResponse, Status> {
        let Some(bound) = bound_ms(request.read) else {
            self.counters.bypassed.add(1);
            let send = |to: Connection, request| async move { to.records().inspect(request).await };
            return self.upstream.read(request, deadline, send).await;
        };
        let (cached, staleness_ms) = self.read(&request.key, bound, deadline).await?;
        Ok(self.inspection(request.key, cached, staleness_ms))
    }

    /// The cached state of a key within the bound, with every write that was acknowledged before `since`. After a miss, the key loads
    /// in the background, unless too many others do.
    #[doc(hidden)]
    pub fn get_or_load(self: &Arc<Self>, key: &Bytes, bound: u64, since: Duration) -> Option<v1::InspectResponse> {
        if let Some((cached, staleness_ms)) = self.lookup(key, bound).filter(|(cached, _)| cached.as_of >= since) {
            return Some(self.inspection(key.clone(), cached, staleness_ms));
        }
        let is_too_large = self.cache.lock().is_too_large(key);
        let mut loads = self.loads.lock();
        if !is_too_large && loads.len() < CONCURRENT_FILLS && loads.insert(key.clone()) {
            let (edge, key) = (Arc::clone(self), key.clone());
            tokio::spawn(async move {
                if let Err(status) = Box::pin(edge.fill_small(key.clone(), None)).await {
                    tracing::debug!(reason = status.message(), "cannot load a key into the cache");
                }
                edge.loads.lock().remove(&key);
            });
        }
        None
    }

    /// Counts a read that has tried [`get_or_load`](Self::get_or_load).
    #[doc(hidden)]
    pub fn count_read(&self, key: &Bytes, is_hit: bool) {
        self.hot_keys.lock().count(key, (self.clock)());
        let counter = if is_hit { &self.counters.hits } else { &self.counters.misses };
        counter.add(1);
    }

    fn inspection(&self, key: Bytes, cached: Cached, staleness_ms: u64) -> v1::InspectResponse {
        let Some(Record { value, version, record_type, expires_at_ms, valid_until }) = cached.record else {
            return v1::InspectResponse { record: None, staleness_ms, ttl_ms: 0 };
        };
        let left = u64::try_from(valid_until.saturating_sub((self.clock)()).as_millis()).unwrap_or(u64::MAX);
        let ttl_ms = if expires_at_ms == 0 { 0 } else { left.max(1) };
        let record = v1::DetailedRecord { key, value, version, expires_at_ms, r#type: record_type.into() };
        v1::InspectResponse { record: Some(record), staleness_ms, ttl_ms }
    }

    /// Serves a BatchGet that has been validated and authorized. `max_bytes` limits an upstream response.
    ///
    /// # Errors
    /// The upstream failure, if the cache cannot serve every key.
    pub async fn batch_get(
        &self,
        request: v1::BatchGetRequest,
        max_bytes: usize,
        deadline: Option<Instant>,
    ) -> Result<v1::BatchGetResponse, Status> {
        let send = |to: Connection, mut request: Request<v1::BatchGetRequest>| {
            request.metadata_mut().insert(MAX_RESPONSE_METADATA, max_bytes.into());
            async move { to.kv().batch_get(request).await }
        };
        let keys = request.keys.len();
        let Some(bound) = bound_ms(request.read) else {
            let outcome = self.upstream.read(request, deadline, send).await;
            self.counters.bypassed.add(if is_too_large(&outcome) { 0 } else { keys });
            return outcome;
        };
        let forwarded = match self.cached_batch(&request.keys, bound, deadline).await {
            Ok(Some(response)) => return Ok(response),
            Ok(None) => self.upstream.read(v1::BatchGetRequest { read: None, ..request }, deadline, send).await,
            Err(status) => Err(status),
        };
        if is_too_large(&forwarded) { forwarded } else { self.missed(keys, bound, forwarded) }
    }

    /// Loads the keys that are not cached, and returns their number.
    ///
    /// # Errors
    /// The first upstream failure.
    pub async fn preload(&self, mut keys: Vec<Bytes>, deadline: Option<Instant>) -> Result<usize, Status> {
        keys.retain(|key| self.lookup(key, u64::MAX).is_none());
        let fills = stream::iter(keys).map(|key| self.fill_small(key, deadline)).buffer_unordered(CONCURRENT_FILLS);
        let loaded = fills.try_fold(0, |sum, read| async move { Ok(sum + usize::from(read.is_some())) }).await?;
        self.counters.preloaded.add(loaded);
        Ok(loaded)
    }

    /// The state of a key within the bound, and its staleness.
    async fn read(&self, key: &Bytes, bound: u64, deadline: Option<Instant>) -> Result<(Cached, u64), Status> {
        self.hot_keys.lock().count(key, (self.clock)());
        if let Some(hit) = self.lookup_coalesced(key, bound, deadline).await {
            self.counters.hits.add(1);
            return Ok(hit);
        }
        let filled = self.fill(key, usize::MAX, deadline).await;
        Ok((self.missed(1, bound, filled)?, 0))
    }

    /// Serves a batch from the cache and one round of fills. `None` if that is not enough. A repeated batch still warms the cache.
    async fn cached_batch(
        &self,
        keys: &[Bytes],
        bound: u64,
        deadline: Option<Instant>,
    ) -> Result<Option<v1::BatchGetResponse>, Status> {
        let now = (self.clock)();
        keys.iter().for_each(|key| self.hot_keys.lock().count(key, now));
        let mut found: Vec<_> = keys.iter().map(|key| self.lookup(key, bound).map(|(cached, _)| cached)).collect();
        let oldest_hit = found.iter().flatten().map(|cached| cached.as_of).min();
        let missing: Vec<_> = (0..keys.len()).filter(|index| found[*index].is_none()).take(CONCURRENT_FILLS).collect();
        let fills: Vec<_> = missing.iter().map(|index| self.fill_small(keys[*index].clone(), deadline)).collect();
        let filled = futures::future::try_join_all(fills).await?;
        for (index, read) in missing.iter().zip(filled) {
            found[*index] = read;
        }
        // The hits have aged during the fills.
        let staleness_ms = oldest_hit.map_or(0, |as_of| age_ms(as_of.min(now), (self.clock)()));
        let results: Option<Vec<_>> =
            keys.iter().zip(found).map(|(key, cached)| Some(response(key, cached?))).collect();
        let Some(results) = results.filter(|_| staleness_ms <= bound) else { return Ok(None) };
        self.counters.hits.add(keys.len() - missing.len());
        self.counters.misses.add(missing.len());
        Ok(Some(v1::BatchGetResponse { results, staleness_ms }))
    }

    /// An entry within the bound, and its staleness.
    fn lookup(&self, key: &[u8], bound: u64) -> Option<(Cached, u64)> {
        let mut cache = self.cache.lock();
        let now = (self.clock)();
        let cached = cache.get(key, now)?;
        let staleness_ms = age_ms(cached.as_of, now);
        (staleness_ms <= bound).then_some((cached, staleness_ms))
    }

    /// Waits for a fill in flight, so that the concurrent misses of a hot key cause one upstream read.
    async fn lookup_coalesced(&self, key: &[u8], bound: u64, deadline: Option<Instant>) -> Option<(Cached, u64)> {
        if let Some(hit) = self.lookup(key, bound) {
            return Some(hit);
        }
        let loading = self.cache.lock().loading(key)?;
        let give_up = deadline.into_iter().fold(Instant::now() + COALESCING_TIMEOUT, Instant::min);
        timeout_at(give_up, loading.cancelled()).await.ok()?;
        self.lookup(key, bound)
    }

    /// `None` if the value is too large to cache.
    async fn fill_small(&self, key: Bytes, deadline: Option<Instant>) -> Result<Option<Cached>, Status> {
        match self.fill(&key, CACHEABLE_RESPONSE_BYTES, deadline).await {
            Err(status) if status.code() == Code::OutOfRange => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    async fn fill(&self, key: &Bytes, max_bytes: usize, deadline: Option<Instant>) -> Result<Cached, Status> {
        let fill = self.cache.lock().begin_fill(key);
        let sent = (self.clock)();
        let send = |to: Connection, request| async move {
            to.records().max_decoding_message_size(max_bytes).inspect(request).await
        };
        let request = v1::GetRequest { header: None, key: key.clone(), read: None };
        let outcome = self.upstream.read(request, deadline, send).await;
        if is_too_large(&outcome) {
            self.cache.lock().mark_too_large(key, &fill);
        }
        let v1::InspectResponse { record, ttl_ms, .. } = outcome?;
        let valid_until = if ttl_ms == 0 { Duration::MAX } else { earliest(sent, ttl_ms) };
        let record = record.map(|record| Record {
            record_type: record.r#type(),
            expires_at_ms: record.expires_at_ms,
            value: record.value,
            version: record.version,
            valid_until,
        });
        let read = Cached { record, as_of: sent };
        self.cache.lock().complete_fill(key, &fill, &read);
        Ok(read)
    }

    /// Counts the outcome of a miss, and explains a refusal.
    fn missed<T>(&self, keys: usize, bound: u64, outcome: Result<T, Status>) -> Result<T, Status> {
        let counter = if outcome.is_ok() { &self.counters.misses } else { &self.counters.refused };
        counter.add(keys);
        outcome.map_err(|status| match status.code() {
            Code::Unavailable => Status::unavailable(format!(
                "no cached copy is within the staleness bound of {bound} ms, and {}",
                status.message()
            )),
            _ => status,
        })
    }
}

/// Such a batch is not counted: it comes again with a higher limit, or in parts.
fn is_too_large<T>(outcome: &Result<T, Status>) -> bool {
    outcome.as_ref().is_err_and(|status| status.code() == Code::OutOfRange)
}

fn bound_ms(options: Option<v1::ReadOptions>) -> Option<u64> {
    options.filter(|options| options.consistency() == v1::Consistency::Stale).map(|options| options.max_staleness_ms)
}

fn response(key: &Bytes, cached: Cached) -> v1::GetResponse {
    let record = cached.record.map(|Record { value, version, .. }| v1::Record { key: key.clone(), value, version });
    v1::GetResponse { record, staleness_ms: 0 }
}
