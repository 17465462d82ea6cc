//! The cluster's records as the front end's storage.

use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use futures::TryFutureExt;
use thermocline_changes::Watches;
use thermocline_kv::{ErrorKind, Isolation, KvError, Store, delay};
use thermocline_proto::replica::v1::{Program, WatchToken};
use thermocline_proto::v1::{self, condition::Expected};
use thermocline_proto::{FIRST_OWN_KEY, device_marker};
use thermocline_redis::{Changes, Failure, Pending, ReadObserver, Scan, Stamp, Storage, Versions};
use thermocline_shard::program::{change_of, entry_of};
use thermocline_shard::waits::{Stage, Wait};
use thermocline_structures::{Entry, Kind, is_dynamic};
use tokio::time::{Instant, sleep};

use crate::prefetch::Chains;

const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(30);
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(Duration::from_millis(5)).with_max_delay(MAX_BACKOFF).without_max_times();

pub(super) struct ClusterStorage {
    pub(super) store: Arc<Store>,
    pub(super) chains: Chains,
    pub(super) watches: Watches,
}

impl ClusterStorage {
    fn execute(&self, program: Program, read_only: bool, isolation: Isolation) -> Pending<'_, Option<Bytes>> {
        if read_only {
            Box::pin(retry_overload(move || self.store.query(program.clone(), isolation)).map_err(failed_read))
        } else if is_dynamic(&program.code) {
            Box::pin(retry(script_timeout, move || self.store.run(program.clone(), isolation)).map_err(failed_write))
        } else {
            Box::pin(retry_overload(move || self.store.run(program.clone(), isolation)).map_err(failed_write))
        }
    }

    /// The records before the first failure, or else that failure.
    async fn leading(&self, keys: &[Bytes]) -> Result<Vec<Option<Entry>>, KvError> {
        let results = self.store.get_in_order(keys).await;
        let read = results.iter().take_while(|result| result.is_ok()).count();
        results.into_iter().take(read.max(1)).map(|result| Ok(result?.map(entry_of))).collect()
    }
}

/// A mobile device's marker counts as an element, which the keyspace commands skip without losing their position.
fn listed(record: v1::DetailedRecord) -> (Bytes, Entry) {
    let (key, entry) = (record.key.clone(), entry_of(record));
    let kind = if device_marker::is_marker(&key) { Kind::Element } else { entry.kind };
    (key, Entry { kind, ..entry })
}

impl Storage for ClusterStorage {
    fn get(&self, key: Bytes) -> Pending<'_, Option<Entry>> {
        Box::pin(async move {
            retry_overload(|| self.store.get(key.clone())).await.map(|record| record.map(entry_of)).map_err(failed_read)
        })
    }

    fn peek(&self, key: Bytes) -> Pending<'_, Option<Entry>> {
        Box::pin(async move {
            let record = retry_overload(|| self.store.peek(key.clone())).await.map_err(failed_read)?;
            Ok(record.map(entry_of))
        })
    }

    fn get_leading(&self, keys: Vec<Bytes>) -> Pending<'_, Vec<Option<Entry>>> {
        Box::pin(async move { retry_overload(|| self.leading(&keys)).await.map_err(failed_read) })
    }

    fn read_observer(&self, user: &[u8]) -> Option<Box<dyn ReadObserver>> {
        Some(self.chains.observer(Arc::clone(&self.store), user))
    }

    fn versions(&self, keys: Vec<Bytes>) -> Pending<'_, Versions> {
        Box::pin(async move {
            let versions = retry_overload(|| self.store.versions(&keys)).await.map_err(failed_read)?;
            Ok(keys.into_iter().zip(versions).collect())
        })
    }

    fn stamps(&self, keys: Vec<Bytes>) -> Pending<'_, Vec<Option<Stamp>>> {
        Box::pin(async move {
            self.store.summarize(&keys, |record| Stamp::of(&entry_of(record))).await.map_err(failed_read)
        })
    }

    fn changes(&self) -> Changes {
        super::changes::open(&self.watches)
    }

    fn scan<'a>(
        &'a self,
        Scan { start, end, reverse, limit, keys_only }: Scan<'a>,
    ) -> Pending<'a, Vec<(Bytes, Entry)>> {
        Box::pin(async move {
            if start >= FIRST_OWN_KEY {
                return Ok(Vec::new());
            }
            let records =
                retry_overload(|| self.store.scan(start, end, reverse, limit, keys_only)).await.map_err(failed_read)?;
            Ok(records.into_iter().map(listed).collect())
        })
    }

    fn count_keys(&self, start: Bytes, end: Bytes) -> Pending<'_, u64> {
        Box::pin(async move { retry_overload(|| self.store.count_keys(&start, &end)).await.map_err(failed_read) })
    }

    fn run(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        self.execute(Program { keys, code, ..Program::default() }, read_only, Isolation::Atomic)
    }

    fn run_watching(&self, keys: Vec<Bytes>, code: Bytes, tokens: &[(Bytes, u64)]) -> Pending<'_, Option<Bytes>> {
        let watches = tokens.iter().cloned().map(|(key, token)| WatchToken { key, token }).collect();
        self.execute(Program { keys, code, watches }, false, Isolation::Atomic)
    }

    fn run_pipelined(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        self.execute(Program { keys, code, ..Program::default() }, read_only, Isolation::Pipelined)
    }

    fn take_delay(&self) -> bool {
        delay::take()
    }

    fn conflicts(&self) -> u64 {
        self.store.conflicts()
    }

    fn commit(&self, expected: Versions, changes: Vec<(Bytes, Option<Entry>)>) -> Pending<'_, bool> {
        let condition = |(key, version): (Bytes, Option<u64>)| v1::Condition {
            key,
            expected: Some(version.map_or(Expected::Absent(true), Expected::VersionEquals)),
        };
        let written = self
            .store
            .write(expected.into_iter().map(condition).collect(), changes.into_iter().map(change_of).collect());
        Box::pin(written.map_ok(|response| response.condition_failed.is_none()).map_err(failed_write))
    }

    fn clear(&self) -> Pending<'_, ()> {
        self.delete_range(Bytes::new(), Bytes::new())
    }

    fn shard_end<'a>(&'a self, key: &'a [u8]) -> Pending<'a, Bytes> {
        Box::pin(self.store.dispatcher().router().shard_end(key).map_err(failed_read))
    }

    fn runs_v2_programs(&self) -> bool {
        self.store.runs_v2_programs()
    }

    fn runs_v3_programs(&self) -> bool {
        self.store.runs_v3_programs()
    }

    fn require_v2_programs(&self) -> Pending<'_, ()> {
        Box::pin(self.store.require_v2_programs().map_err(|error| Failure::Unavailable(error.to_string())))
    }

    fn delete_range(&self, start: Bytes, end: Bytes) -> Pending<'_, ()> {
        Box::pin(async move {
            retry_overload(|| self.store.delete_range(&start, &end)).await.map(drop).map_err(failed_write)
        })
    }

    fn limits_watch_tokens(&self) -> bool {
        self.store.limits_watch_tokens()
    }

    fn watch_tokens(&self, keys: Vec<Bytes>) -> Pending<'_, Vec<Option<u64>>> {
        Box::pin(async move { retry_overload(|| self.store.watch_tokens(&keys)).await.map_err(failed_read) })
    }
}

/// Repeats a call that was refused before it began. gRPC clients do that themselves, but most Redis clients do not.
fn retry_overload<T, F: Future<Output = Result<T, KvError>>>(call: impl Fn() -> F) -> impl Future<Output = F::Output> {
    retry(overload_timeout, call)
}

/// Full tiers stay full for long, and waiting would delay the commands behind it that free space.
fn overload_timeout(error: &KvError) -> Duration {
    match error.kind() {
        ErrorKind::Overloaded => OVERLOAD_TIMEOUT,
        ErrorKind::UnderReserve => RESERVE_TIMEOUT,
        _ => Duration::ZERO,
    }
}

/// Job queues take any error of a script for a failed job, so a script is repeated whenever that is safe.
fn script_timeout(error: &KvError) -> Duration {
    if error.had_no_effect() { FAILOVER_TIMEOUT } else { overload_timeout(error) }
}

/// Repeats a call until the timeout of its latest error has passed since its first.
async fn retry<T, F: Future<Output = Result<T, KvError>>>(
    timeout: fn(&KvError) -> Duration,
    call: impl Fn() -> F,
) -> Result<T, KvError> {
    let (mut first_failure, mut backoff) = (None, BACKOFF.build());
    loop {
        match call().await {
            Err(error) if first_failure.get_or_insert_with(Instant::now).elapsed() < timeout(&error) => {}
            result => return result,
        }
        delay::report().await;
        let _refused = Wait::start(Stage::Queue);
        sleep(backoff.next().unwrap_or(MAX_BACKOFF)).await;
    }
}

fn failed_read(error: KvError) -> Failure {
    let reason = error.to_string();
    match error.kind() {
        ErrorKind::ArchiveUnavailable => Failure::Archive(reason),
        _ if error.had_no_effect() => Failure::Unavailable(reason),
        ErrorKind::Unavailable | ErrorKind::Disconnected | ErrorKind::DeadlineExceeded => Failure::Unavailable(reason),
        ErrorKind::Overloaded | ErrorKind::Shed | ErrorKind::TiersFull | ErrorKind::UnderReserve => {
            Failure::Unavailable(reason)
        }
        ErrorKind::Invalid | ErrorKind::TooLarge => Failure::Invalid(reason),
        _ => Failure::Refused(reason),
    }
}

/// Only a write that is known to have had no effect may be repeated.
fn failed_write(error: KvError) -> Failure {
    let reason = error.to_string();
    match error.kind() {
        _ if error.had_no_effect() => Failure::Unavailable(reason),
        ErrorKind::TiersFull | ErrorKind::UnderReserve => Failure::Full(reason),
        ErrorKind::OverQuota => Failure::OverQuota(reason),
        ErrorKind::Unreadable | ErrorKind::DataLoss | ErrorKind::Precondition => Failure::Refused(reason),
        ErrorKind::Invalid | ErrorKind::TooLarge => Failure::Invalid(reason),
        ErrorKind::Overloaded | ErrorKind::Shed => Failure::Unavailable(reason),
        ErrorKind::ArchiveUnavailable => Failure::Archive(reason),
        _ => Failure::Final(format!("the outcome of the write is unknown: {reason}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_is_retryable_only_if_it_had_no_effect() {
        let (lost, retryable) =
            (ErrorKind::Unavailable.error("no leader"), Failure::Unavailable("no leader".to_owned()));
        assert_eq!(failed_read(lost.clone()), retryable);
        assert_eq!(failed_write(lost.clone().without_effect()), retryable);
        assert_eq!(failed_write(lost), Failure::Final("the outcome of the write is unknown: no leader".to_owned()));
        assert_eq!(failed_write(ErrorKind::ArchiveUnavailable.error("down")), Failure::Archive("down".to_owned()));
    }

    #[test]
    fn a_script_is_repeated_only_if_it_had_no_effect() {
        let lost = ErrorKind::Unavailable.error("no leader");
        assert_eq!(script_timeout(&lost), Duration::ZERO);
        assert_eq!(script_timeout(&ErrorKind::TiersFull.error("full")), Duration::ZERO);
        assert_eq!(script_timeout(&lost.without_effect()), FAILOVER_TIMEOUT);
    }

    #[test]
    fn invalid_and_oversized_requests_are_client_mistakes() {
        for error in [ErrorKind::Invalid.error("bad"), ErrorKind::TooLarge.error("bad")] {
            assert_eq!(failed_read(error.clone()), Failure::Invalid("bad".to_owned()));
            assert_eq!(failed_write(error), Failure::Invalid("bad".to_owned()));
        }
    }
}
