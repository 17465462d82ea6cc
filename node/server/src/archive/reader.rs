//! Fetches the values of stubs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_authority_client::{Client, KeyVersion};
use thermocline_proto::v1::Record;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::promotion::Promotions;
use crate::metrics::ArchiveMetrics;
use crate::owned_range::printable;
use crate::store::ArchiveReader;

const KEYS_PER_FETCH: usize = 512;
const CONCURRENT_FETCHES: usize = 32;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// After a failure, reads wait only this long. Their clients then get the cause instead of a timeout.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Reader {
    authority: Client,
    metrics: ArchiveMetrics,
    fetches: Arc<Semaphore>,
    /// The error of the latest fetch.
    outage: Arc<Mutex<Option<String>>>,
    promotions: Mutex<Promotions>,
}

impl Reader {
    pub(super) fn new(authority: Client, metrics: ArchiveMetrics) -> Self {
        let (authority, fetches) =
            (authority.with_timeout(FETCH_TIMEOUT), Arc::new(Semaphore::new(CONCURRENT_FETCHES)));
        Self { authority, metrics, fetches, outage: Arc::default(), promotions: Mutex::default() }
    }

    /// The values that should be stored again.
    pub(super) fn take_hot(&self) -> Vec<Record> {
        self.promotions.lock().take()
    }

    /// Removes the first stubs, at least one, and returns them with their values.
    pub(super) async fn take_some(&self, stubs: &mut Vec<(Bytes, u64)>) -> Result<Vec<Record>, Status> {
        let values = self.fetch_some(stubs).await?;
        self.metrics.count_values("fetched", values.len());
        let record = |((key, version), value): ((Bytes, u64), _)| match value {
            Some(value) => Ok(Record { key, value, version }),
            None => Err(Status::data_loss(format!(
                "version {version} of key {} is archived, but the Authority layer does not have it",
                printable(&key)
            ))),
        };
        stubs.drain(..values.len()).zip(values).map(record).collect()
    }

    /// The values of the first versions, at least one. `None` where the archive lacks a version.
    pub(super) async fn fetch_some(&self, versions: &[(Bytes, u64)]) -> Result<Vec<Option<Bytes>>, Status> {
        let wanted =
            versions.iter().take(KEYS_PER_FETCH).cloned().map(|(key, version)| KeyVersion { key, version }).collect();
        let outage = self.outage.lock().clone();
        let limit = if outage.is_some() { OUTAGE_TIMEOUT } else { 2 * FETCH_TIMEOUT };
        let late = |_| Err(outage.unwrap_or_else(|| "the Authority layer is overloaded".to_owned()));
        match timeout(limit, self.fetch_detached(wanted)).await.unwrap_or_else(late) {
            Ok(values) if (1..=versions.len()).contains(&values.len()) => Ok(values),
            Ok(values) => Err(Status::internal(format!(
                "the archive returned {} values for {} keys",
                values.len(),
                versions.len()
            ))),
            Err(cause) => Err(Status::unavailable(format!("cannot read an archived value: {cause}"))),
        }
    }

    /// The fetch outlives its caller, so that it notes the start or the end of an outage.
    async fn fetch_detached(&self, wanted: Vec<KeyVersion>) -> Result<Vec<Option<Bytes>>, String> {
        let permit = Arc::clone(&self.fetches).acquire_owned().await;
        let (authority, outage, errors) =
            (self.authority.clone(), Arc::clone(&self.outage), self.metrics.errors.clone());
        let fetch = tokio::spawn(async move {
            let values = authority.fetch(wanted).await.map_err(|error| error.to_string()).inspect_err(|_| errors.inc());
            *outage.lock() = values.as_ref().err().cloned();
            drop(permit);
            values
        });
        fetch.await.map_err(|error| error.to_string())?
    }
}

#[tonic::async_trait]
impl ArchiveReader for Reader {
    async fn fetch(&self, mut stubs: Vec<(Bytes, u64)>, heat: bool) -> Result<Vec<Bytes>, Status> {
        let mut values = Vec::with_capacity(stubs.len());
        while !stubs.is_empty() {
            for record in self.take_some(&mut stubs).await? {
                if heat {
                    self.promotions.lock().note_read(&record, Instant::now());
                }
                values.push(record.value);
            }
        }
        Ok(values)
    }
}
