//! Fetches the values of stubs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_authority_client::{Client, KeyVersion};
use thermocline_kv::visibility::ArchiveReader;
use thermocline_kv::{ErrorKind, Result, printable};
use thermocline_proto::v1::Record;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::ArchiveMetrics;
use super::promotion::Promotions;

const KEYS_PER_FETCH: usize = 512;
const CONCURRENT_FETCHES: usize = 32;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Reader {
    authority: Client,
    metrics: ArchiveMetrics,
    fetches: Arc<Semaphore>,
    /// Set from a failed fetch until a probe succeeds. Reads then fail at once, so that clients get the cause instead of a timeout.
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

    /// Removes the first stubs, at least one, and returns them with their values, or with the error that the archive lacks them.
    pub(super) async fn take_some(&self, stubs: &mut Vec<(Bytes, u64)>) -> Result<Vec<Result<Record>>> {
        let values = self.look_up(stubs).await?;
        self.metrics.fetched.inc_by(values.len() as u64);
        let record = |((key, version), value): ((Bytes, u64), _)| match value {
            Some(value) => Ok(Record { key, value, version }),
            None => Err(ErrorKind::DataLoss.error(format!(
                "version {version} of key {} is archived, but the Authority layer does not have it",
                printable(&key)
            ))),
        };
        Ok(stubs.drain(..values.len()).zip(values).map(record).collect())
    }

    /// The values of the first versions, at least one. `None` where the archive lacks a version.
    pub(super) async fn look_up(&self, versions: &[(Bytes, u64)]) -> Result<Vec<Option<Bytes>>> {
        let wanted =
            versions.iter().take(KEYS_PER_FETCH).cloned().map(|(key, version)| KeyVersion { key, version }).collect();
        match self.fetch_detached(wanted).await {
            Ok(values) if (1..=versions.len()).contains(&values.len()) => Ok(values),
            Ok(values) => Err(ErrorKind::Internal.error(format!(
                "the archive returned {} values for {} keys",
                values.len(),
                versions.len()
            ))),
            Err(cause) => Err(ErrorKind::Unavailable.error(format!("cannot read an archived value: {cause}"))),
        }
    }

    /// The fetch outlives its caller, so that it notes an outage even if the client gives up first.
    async fn fetch_detached(&self, wanted: Vec<KeyVersion>) -> Result<Vec<Option<Bytes>>, String> {
        self.outage.lock().clone().map_or(Ok(()), Err)?;
        let permit = timeout(FETCH_TIMEOUT, Arc::clone(&self.fetches).acquire_owned()).await;
        let permit = permit.map_err(|_| "too many reads are waiting for the Authority layer")?;
        let (authority, outage, errors) =
            (self.authority.clone(), Arc::clone(&self.outage), self.metrics.errors.clone());
        let fetch = tokio::spawn(async move {
            let (first, _permit) = (wanted.iter().take(1).cloned().collect(), permit);
            let values = authority.fetch(wanted).await.map_err(|error| error.to_string());
            values.inspect_err(|error| {
                errors.inc();
                if outage.lock().replace(error.clone()).is_none() {
                    tokio::spawn(probe(authority, first, Arc::downgrade(&outage)));
                }
            })
        });
        fetch.await.map_err(|error| error.to_string())?
    }
}

/// Repeats a fetch until it succeeds or the reader is gone.
async fn probe(authority: Client, wanted: Vec<KeyVersion>, outage: Weak<Mutex<Option<String>>>) {
    while let Some(outage) = outage.upgrade() {
        if authority.fetch(wanted.clone()).await.is_ok() {
            *outage.lock() = None;
            return;
        }
        sleep(PROBE_PAUSE).await;
    }
}

#[tonic::async_trait]
impl ArchiveReader for Reader {
    async fn fetch_some(&self, mut stubs: Vec<(Bytes, u64)>, heat: bool) -> Result<Vec<Bytes>> {
        let records = self.take_some(&mut stubs).await?.into_iter().collect::<Result<Vec<_>>>()?;
        if heat {
            let (mut promotions, now) = (self.promotions.lock(), Instant::now());
            records.iter().for_each(|record| promotions.note_read(record, now));
        }
        Ok(records.into_iter().map(|record| record.value).collect())
    }
}
