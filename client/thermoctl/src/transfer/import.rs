//! The pipeline of an import: read, gather into batches, write several at once, acknowledge in order.
//!
//! Invariants: what is acknowledged is a beginning of the file; two batches in flight never hold the same key, so a
//! later line wins over an earlier one. A collection that takes several requests is written while nothing else is in flight.

use std::{
    collections::{HashSet, VecDeque},
    io::Read,
    sync::Arc,
};

use bytes::Bytes;
use thermocline_client::{DisplayKey, Error as ClientError};
use thermocline_proto::v1::{TypedRecord, ValueType};
use thermocline_structures::keys;
use tokio::task::JoinHandle;

use super::{
    TransferError,
    parse::{LineError, Mark},
    record_reader::RecordReader,
    spool::Spool,
    whole_record::{self, Content, WholeRecord},
};
use crate::interrupt::Interrupt;

/// A batch is closed when it holds so many bytes, whatever its count: well under what one message may carry.
pub const BATCH_BYTES: usize = 1024 * 1024;

/// A failure of the cluster or of a temporary file.
pub type WriteError = Box<dyn std::error::Error + Send + Sync>;

/// Takes batches of records.
pub trait BatchSink: Send + Sync + 'static {
    /// Writes all of them, in order where a key repeats.
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// As [`write`](Self::write), with types and expiry times. For one part of a collection, it returns the length so far.
    fn write_typed(&self, batch: Vec<TypedRecord>) -> impl Future<Output = Result<u64, ClientError>> + Send;
}

/// How an import runs.
#[derive(Debug, Clone)]
pub struct ImportPlan {
    /// Put before every key.
    pub prefix: Bytes,
    /// Records of a batch.
    pub batch_records: usize,
    /// Batches in flight.
    pub concurrency: usize,
    /// The Unix time, for the warning about expired records. The cluster's clock decides what has expired.
    pub now_ms: u64,
    /// For messages: how to go on after it stopped.
    pub resume_hint: String,
}

/// What an import did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportSummary {
    /// Records written, by this run and those it resumed.
    pub records: u64,
    /// How far the file was read.
    pub mark: Mark,
}

struct Batch {
    records: Vec<TypedRecord>,
    first_line: u64,
    end: Mark,
}

/// What no batch can hold.
enum Stop {
    /// A collection that takes several requests, with its first line and its end.
    Large(Box<Spool>, u64, Mark),
    Unusable(LineError),
}

struct InFlight {
    task: JoinHandle<Result<(), ClientError>>,
    keys: HashSet<Bytes>,
    first_line: u64,
    records: u64,
    end: Mark,
}

/// Runs one import.
pub struct Importer<S, R> {
    sink: Arc<S>,
    reader: RecordReader<R>,
    plan: ImportPlan,
    /// A person's Ctrl-C: the batches in flight are still acknowledged.
    interrupt: Interrupt,
    in_flight: VecDeque<InFlight>,
    held_back: Option<WholeRecord>,
    /// The number of records that had expired, and the first one's key.
    expired: Option<(u64, Bytes)>,
    done: ImportSummary,
}

impl<S: BatchSink, R: Read> Importer<S, R> {
    /// Imports what `reader` has still to give; `records` were written before.
    pub fn new(sink: Arc<S>, reader: RecordReader<R>, plan: ImportPlan, interrupt: Interrupt, records: u64) -> Self {
        let mark = reader.mark();
        Self {
            sink,
            reader,
            plan,
            interrupt,
            in_flight: VecDeque::new(),
            held_back: None,
            expired: None,
            done: ImportSummary { records, mark },
        }
    }

    /// The warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let mut warnings = self.reader.take_warnings();
        warnings.extend(self.expired.take().map(|(records, first)| {
            format!("records that have expired, and whose keys are deleted: {records}, first {}", DisplayKey(&first))
        }));
        warnings
    }

    /// Runs to the end of the file; `acknowledged` hears of every step forward.
    ///
    /// # Errors
    /// Where it stopped, why, and how far it came.
    pub async fn run(
        &mut self,
        mut acknowledged: impl FnMut(ImportSummary) -> Result<(), TransferError>,
    ) -> Result<ImportSummary, TransferError> {
        let ended = self.run_to_end(&mut acknowledged).await;
        // A read or a batch that fails after the interruption mostly fails by it, and to resume is right after any.
        // An incomplete collection must still be named.
        if self.interrupt.asked() && !matches!(ended, Ok(_) | Err(TransferError::Collection { .. })) {
            return Err(TransferError::Interrupted {
                records: self.done.records,
                resume: self.plan.resume_hint.clone(),
            });
        }
        ended
    }

    async fn run_to_end(
        &mut self,
        acknowledged: &mut impl FnMut(ImportSummary) -> Result<(), TransferError>,
    ) -> Result<ImportSummary, TransferError> {
        loop {
            if self.interrupt.asked() {
                self.drain(0, acknowledged).await?;
                return Err(TransferError::Interrupted {
                    records: self.done.records,
                    resume: self.plan.resume_hint.clone(),
                });
            }
            let (batch, stop) = self.gather();
            let ended = batch.records.is_empty() && stop.is_none();
            if !batch.records.is_empty() {
                let shares_a_key =
                    |flight: &InFlight| batch.records.iter().any(|record| flight.keys.contains(&record.key));
                let allowed =
                    if self.in_flight.iter().any(shares_a_key) { 0 } else { self.plan.concurrency.max(1) - 1 };
                self.drain(allowed, acknowledged).await?;
                self.send(batch);
            }
            match stop {
                Some(Stop::Large(spool, line, end)) => {
                    self.drain(0, acknowledged).await?;
                    self.write_large(*spool, line).await?;
                    self.done = ImportSummary { records: self.done.records + 1, mark: end };
                    acknowledged(self.done)?;
                }
                Some(Stop::Unusable(source)) => {
                    self.drain(0, acknowledged).await?;
                    return Err(TransferError::Line {
                        source,
                        records: self.done.records,
                        resume: self.plan.resume_hint.clone(),
                    });
                }
                None => {}
            }
            if ended {
                self.drain(0, acknowledged).await?;
                return Ok(self.done);
            }
        }
    }

    /// The next batch, and what ended it early.
    fn gather(&mut self) -> (Batch, Option<Stop>) {
        let records = Vec::with_capacity(self.plan.batch_records);
        let (mut batch, mut bytes) = (Batch { records, first_line: 0, end: self.done.mark }, 0);
        while batch.records.len() < self.plan.batch_records.max(1) {
            let WholeRecord { key, content, line, end } = match self.next_record() {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) => return (batch, Some(Stop::Unusable(error))),
            };
            let record = match content {
                Content::Small(record) => record,
                Content::Large(spool) => return (batch, Some(Stop::Large(spool, line, end))),
            };
            bytes += whole_record::weight(&record);
            if batch.records.is_empty() {
                batch.first_line = line;
            } else if bytes > BATCH_BYTES {
                self.held_back = Some(WholeRecord { key, content: Content::Small(record), line, end });
                break;
            }
            batch.records.push(record);
            batch.end = end;
        }
        (batch, None)
    }

    fn next_record(&mut self) -> Result<Option<WholeRecord>, LineError> {
        if let Some(record) = self.held_back.take() {
            return Ok(Some(record));
        }
        let Some(record) = whole_record::read(&mut self.reader, &self.plan.prefix)? else { return Ok(None) };
        let expires_at_ms = match &record.content {
            Content::Small(record) => record.expires_at_ms,
            Content::Large(spool) => spool.head().expires_at_ms,
        };
        if (1..=self.plan.now_ms).contains(&expires_at_ms) {
            self.expired.get_or_insert_with(|| (0, record.key.clone())).0 += 1;
        }
        Ok(Some(record))
    }

    fn send(&mut self, Batch { records, first_line, end }: Batch) {
        let (keys, count) = (records.iter().map(|record| record.key.clone()).collect(), records.len() as u64);
        let sink = Arc::clone(&self.sink);
        let task = tokio::spawn(async move { write_batch(&*sink, records).await });
        self.in_flight.push_back(InFlight { task, keys, first_line, records: count, end });
    }

    async fn write_large(&self, spool: Spool, line: u64) -> Result<(), TransferError> {
        let key = spool.head().key.clone();
        Box::pin(write_parts(&*self.sink, spool)).await.map_err(|source| TransferError::Collection {
            key: DisplayKey(&key).to_string(),
            line,
            records: self.done.records,
            resume: self.plan.resume_hint.clone(),
            source,
        })
    }

    /// Waits, in order, until at most `allowed` batches are in flight.
    async fn drain(
        &mut self,
        allowed: usize,
        acknowledged: &mut impl FnMut(ImportSummary) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        while self.in_flight.len() > allowed {
            let Some(flight) = self.in_flight.pop_front() else {
                return Ok(());
            };
            match flight.task.await {
                Ok(Ok(())) => {
                    self.done.records += flight.records;
                    self.done.mark = flight.end;
                    acknowledged(self.done)?;
                }
                Ok(Err(source)) => {
                    return Err(TransferError::Store {
                        from_line: flight.first_line,
                        records: self.done.records,
                        resume: self.plan.resume_hint.clone(),
                        source: Box::new(source),
                    });
                }
                Err(_stopped) => {
                    return Err(TransferError::Lost { resume: self.plan.resume_hint.clone() });
                }
            }
        }
        Ok(())
    }
}

/// Writes whole records. It prefers plain writes, which also work on a standalone node and on those of every release.
pub async fn write_batch(sink: &impl BatchSink, records: Vec<TypedRecord>) -> Result<(), ClientError> {
    // Only a typed write checks that the cluster supports mapped keys.
    let is_plain = |record: &TypedRecord| {
        record.r#type() == ValueType::String && record.expires_at_ms == 0 && !record.key.starts_with(keys::PREFIX)
    };
    if records.iter().all(is_plain) {
        let pairs: Vec<_> = records.into_iter().map(|record| (record.key, record.value)).collect();
        sink.write(pairs).await
    } else {
        sink.write_typed(records).await.map(drop)
    }
}

/// Writes a collection that takes several requests.
pub async fn write_parts(sink: &impl BatchSink, spool: Spool) -> Result<(), WriteError> {
    let overhead = whole_record::element_overhead(spool.head().key.len());
    let (mut parts, mut stored) = (spool.into_parts(usize::MAX, overhead)?, 0);
    while let Some(part) = parts.next_part()? {
        // Members that repeat make the stored length smaller than the offset in the file.
        stored = sink.write_typed(vec![TypedRecord { offset: stored, ..part }]).await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "import_test.rs"]
mod tests;
