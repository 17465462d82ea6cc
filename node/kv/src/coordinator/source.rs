//! Reads the records that a program asks for while it runs. Each read blocks the evaluation's thread.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::DetailedRecord;
use thermocline_shard::operation::{self, Kind, Outcome};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::evaluation::Locks;
use super::view::Source;
use crate::byte_bound::HeldBytes;
use crate::dispatcher::ReadLimit;
use crate::{Call, Dispatcher, ErrorKind, KvError, PAGE_KEYS, Result, limits};

/// The memory of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// The same for an undeclared key, which also gets a condition.
const HEAD_OVERHEAD_BYTES: usize = 256;
/// The memory of the elements that are read for one command in advance.
const MAX_PREFETCH_BYTES: usize = 8 << 20;
/// A group leaves its further scripts to the next transaction after this time, well before its locks time out.
const GROUP_TIME: Duration = Duration::from_millis(500);

/// The time by which an evaluation expires the fields of one shard's hashes.
struct Clock {
    /// A key of the shard.
    key: Bytes,
    now_ms: u64,
    logged_ms: u64,
    /// Whether a field was hidden that has not expired by the logged time.
    needs_tick: bool,
}

pub(super) struct ShardSource {
    dispatcher: Arc<Dispatcher>,
    runtime: Handle,
    locks: Locks,
    started: Instant,
    memory: HeldBytes,
    head_bytes: usize,
    max_head_bytes: usize,
    /// The clocks that were read, by the end of their shard.
    clocks: BTreeMap<Option<Bytes>, Clock>,
    /// The first failure of [`Source::shard_end`], which cannot interrupt a program.
    routing_error: OnceCell<KvError>,
}

impl ShardSource {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, locks: Locks, max_head_bytes: usize) -> Self {
        Self {
            memory: dispatcher.replicas().reader().pool().answer_bytes(),
            dispatcher,
            runtime: Handle::current(),
            locks,
            started: Instant::now(),
            head_bytes: 0,
            max_head_bytes,
            clocks: BTreeMap::new(),
            routing_error: OnceCell::new(),
        }
    }

    /// Fails if the evaluation went on without a shard boundary that it needed. Logs the time by which it has hidden fields, so that a
    /// leader with a slower clock cannot bring them back.
    pub(super) fn finish(self) -> Result<()> {
        if let Some(error) = self.routing_error.into_inner() {
            return Err(error);
        }
        for clock in self.clocks.into_values().filter(|clock| clock.needs_tick) {
            let tick = Call::Operation(operation::new(Kind::Tick(clock.key), None));
            self.runtime.block_on(self.dispatcher.call(&tick))?;
        }
        Ok(())
    }

    fn read_options(&self) -> wire::ReadKeys {
        wire::ReadKeys { holds_locks: self.locks == Locks::Held, ..wire::ReadKeys::default() }
    }

    fn hold(&mut self, bytes: usize) -> Result<()> {
        Ok(self.dispatcher.replicas().reader().pool().grow(&mut self.memory, bytes)?)
    }

    fn count(&mut self, records: Vec<DetailedRecord>) -> Result<Vec<DetailedRecord>> {
        self.hold(records.iter().map(|record| record.key.len() + record.value.len() + RECORD_OVERHEAD_BYTES).sum())?;
        Ok(records)
    }
}

impl Source for ShardSource {
    type Error = KvError;

    /// A transaction with locks must not wait for another one here. The record's condition reveals a write that the read has missed.
    fn head(&mut self, key: &Bytes) -> Result<Option<DetailedRecord>> {
        let (options, mut limit) = (self.read_options(), ReadLimit::none());
        let read = self.dispatcher.read_all(slice::from_ref(key), &options, &mut limit);
        let record = self.runtime.block_on(read)?.pop().flatten();
        let bytes = key.len() + record.as_ref().map_or(0, |record| record.value.len()) + HEAD_OVERHEAD_BYTES;
        self.head_bytes += bytes;
        limits::at_most(
            "a command across shards",
            "bytes of undeclared records",
            self.head_bytes,
            self.max_head_bytes,
        )?;
        self.hold(bytes).map(|()| record)
    }

    fn element(&mut self, key: &[u8]) -> Result<Option<DetailedRecord>> {
        let call = Call::Get(wire::ReadKey { key: Bytes::copy_from_slice(key), read: None });
        let Outcome::Page(page) = self.runtime.block_on(self.dispatcher.call(&call))? else {
            return Err(ErrorKind::Internal.error("the shard's replica answered a read without records"));
        };
        Ok(self.count(page.records)?.pop())
    }

    fn elements(&mut self, keys: &[Bytes]) -> Result<Vec<Option<DetailedRecord>>> {
        let (options, mut records, mut bytes) = (self.read_options(), Vec::with_capacity(keys.len()), 0);
        for keys in keys.chunks(PAGE_KEYS) {
            let mut limit = ReadLimit::new(MAX_PREFETCH_BYTES.saturating_sub(bytes), None);
            let page = match self.runtime.block_on(self.dispatcher.read_all(keys, &options, &mut limit)) {
                // Large elements are worth a call each.
                Err(error) if error.kind() == ErrorKind::TooLarge => break,
                page => page?,
            };
            let values: usize = page.iter().flatten().map(|record| record.value.len()).sum();
            bytes += values + keys.iter().map(|key| key.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
            records.extend(page);
        }
        self.hold(bytes).map(|()| records)
    }

    fn scan(&mut self, start: &[u8], end: &[u8], reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>> {
        let Some(range) = KeyRange::new(start, end) else { return Ok(Vec::new()) };
        let records = self.runtime.block_on(self.dispatcher.scan(range, reverse, limit, false))?;
        self.count(records)
    }

    fn shard_end(&self, key: &[u8]) -> Option<Bytes> {
        if self.routing_error.get().is_some() {
            return None;
        }
        let end = self.runtime.block_on(self.dispatcher.router().shard_end(key));
        end.map_err(|error| self.routing_error.set(error)).ok().filter(|end| !end.is_empty())
    }

    fn clock(&mut self, key: &[u8]) -> Result<Option<u64>> {
        let shard = self.shard_end(key);
        if !self.clocks.contains_key(&shard) {
            let (keys, holds_locks) = (vec![Bytes::copy_from_slice(key)], self.locks == Locks::Held);
            let call = Call::GetMany(wire::ReadKeys { keys, holds_locks, peek: true, ..wire::ReadKeys::default() });
            let Outcome::Page(page) = self.runtime.block_on(self.dispatcher.call(&call))? else {
                return Err(ErrorKind::Internal.error("the shard's replica answered a read without records"));
            };
            let key = Bytes::copy_from_slice(key);
            self.clocks.insert(
                shard.clone(),
                Clock { key, now_ms: page.now_ms, logged_ms: page.logged_ms, needs_tick: false },
            );
        }
        Ok(self.clocks.get(&shard).map(|clock| clock.now_ms))
    }

    fn note_deadline(&mut self, at_ms: u64) {
        for clock in self.clocks.values_mut() {
            clock.needs_tick |= clock.logged_ms < at_ms && at_ms <= clock.now_ms;
        }
    }

    fn is_late(&self) -> bool {
        self.started.elapsed() >= GROUP_TIME
    }
}
