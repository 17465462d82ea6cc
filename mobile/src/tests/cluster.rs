//! A model of the cluster: conditional batches, expiry, and a change feed with limited history. It has no sessions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::mutation::Kind;
use thermocline_proto::v1::{
    ConditionFailed, Record, SnapshotRange, WatchEvent, WatchEventKind, WatchRequest, WatchResponse, WriteRequest,
    WriteResponse,
};
use tonic::Status;

use super::{FakeHost, PREFIX};
use crate::host::Host;
use crate::transport::{Feed, Operation, Transport};

/// The model refuses values that start with this.
pub(super) const POISON: &str = "poison";
const PAGE: usize = 3;

/// A committed change, with the value that it replaced.
pub(super) struct Commit {
    pub(super) event: WatchEvent,
    pub(super) replaced: Option<Bytes>,
    pub(super) device: Option<usize>,
}

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) host: Arc<FakeHost>,
    pub(super) log: RefCell<Vec<Commit>>,
    records: RefCell<BTreeMap<Bytes, WatchEvent>>,
    /// The feed reaches back to this position of the log.
    horizon: Cell<usize>,
}

pub(super) fn absolute(key: &str) -> Bytes {
    [PREFIX, key.as_bytes()].concat().into()
}

impl Cluster {
    pub(super) fn value(&self, key: &str) -> Option<Vec<u8>> {
        self.record(&absolute(key)).map(|record| record.value.into())
    }

    pub(super) fn put(&self, key: &str, value: &str, expires_at_ms: u64) {
        let event = self.event(WatchEventKind::Put, absolute(key));
        self.commit(WatchEvent { value: value.to_owned().into(), expires_at_ms, ..event }, None);
    }

    pub(super) fn delete_range(&self, start: Bytes, end: Bytes) {
        self.commit(WatchEvent { end, ..self.event(WatchEventKind::DeleteRange, start) }, None);
    }

    /// Deletes the markers too.
    pub(super) fn delete_everything(&self) {
        self.delete_range(Bytes::new(), Bytes::from_static(b"\xff"));
    }

    pub(super) fn truncate_feed(&self) {
        self.horizon.set(self.log.borrow().len());
    }

    pub(super) fn apply(&self, request: &WriteRequest, device: Option<usize>) -> Result<WriteResponse, Status> {
        let kinds = request.mutations.iter().map(|mutation| mutation.kind.clone().unwrap());
        let events: Vec<_> = kinds
            .map(|kind| match kind {
                Kind::Put(put) => WatchEvent { value: put.value, ..self.event(WatchEventKind::Put, put.key) },
                Kind::Delete(delete) => self.event(WatchEventKind::Delete, delete.key),
            })
            .collect();
        if events.iter().any(|event| event.value.starts_with(POISON.as_bytes())) {
            return Err(Status::invalid_argument("poisoned value"));
        }
        for (index, condition) in (0..).zip(&request.conditions) {
            let actual_version = self.record(&condition.key).map_or(0, |record| record.version);
            let actual =
                if actual_version == 0 { Expected::Absent(true) } else { Expected::VersionEquals(actual_version) };
            if condition.expected != Some(actual) {
                return Ok(WriteResponse {
                    version: 0,
                    condition_failed: Some(ConditionFailed { index, actual_version }),
                });
            }
        }
        let version = events[0].version;
        events.into_iter().for_each(|event| self.commit(event, device));
        Ok(WriteResponse { version, condition_failed: None })
    }

    fn record(&self, key: &[u8]) -> Option<WatchEvent> {
        self.records
            .borrow()
            .get(key)
            .filter(|record| !(1..=self.host.now_ms()).contains(&record.expires_at_ms))
            .cloned()
    }

    /// Versions exceed `i64::MAX` after a few writes.
    fn event(&self, kind: WatchEventKind, key: Bytes) -> WatchEvent {
        let version = (1 << 63) - 10 + self.log.borrow().len() as u64;
        WatchEvent { kind: kind.into(), key, version, ..WatchEvent::default() }
    }

    fn commit(&self, event: WatchEvent, device: Option<usize>) {
        let replaced = self.record(&event.key).map(|record| record.value);
        let mut records = self.records.borrow_mut();
        match event.kind() {
            WatchEventKind::Put => drop(records.insert(event.key.clone(), event.clone())),
            WatchEventKind::Delete => drop(records.remove(&event.key)),
            _ => records.retain(|key, _| *key < event.key || *key >= event.end),
        }
        self.log.borrow_mut().push(Commit { event, replaced, device });
    }

    /// A token holds a position in the log, and the key up to which the consumer has a snapshot.
    fn next_response(&self, request: &WatchRequest, length_at_call: usize) -> WatchResponse {
        let log = self.log.borrow();
        let (mut position, mut cursor) = (request.resume_token.first_chunk())
            .map(|position| (usize::from_be_bytes(*position), request.resume_token.slice(position.len()..)))
            .filter(|(position, _)| *position >= self.horizon.get())
            .unwrap_or_else(|| (log.len(), request.start.clone()));
        let mut response = WatchResponse::default();
        if position == log.len() && cursor < request.end {
            let records = self.records.borrow();
            let mut rest = records.range(cursor.clone()..request.end.clone());
            response.events = rest.by_ref().take(PAGE).map(|(_, record)| record.clone()).collect();
            let end = rest.next().map_or(&request.end, |(key, _)| key);
            response.snapshot = Some(SnapshotRange { start: cursor, end: end.clone() });
            cursor = end.clone();
        }
        while position < log.len() && response.events.len() < PAGE {
            response.events.extend(Some(&log[position].event).filter(|event| event.key < cursor).cloned());
            position += 1;
        }
        response.complete_through_ms = (position >= length_at_call && cursor == request.end).then_some(0);
        response.resume_token = [&position.to_be_bytes()[..], &cursor].concat().into();
        response
    }
}

/// A network without faults.
impl Transport for Cluster {
    fn get(&self, _: Operation, key: Bytes) -> Result<Option<Record>, Status> {
        Ok(self.record(&key).map(|record| Record { key, value: record.value, version: record.version }))
    }

    fn write(&self, _: Operation, request: WriteRequest) -> Result<WriteResponse, Status> {
        self.apply(&request, None)
    }

    fn watch(&self, mut request: WatchRequest) -> Result<Feed<'_>, Status> {
        let length_at_call = self.log.borrow().len();
        Ok(Box::new(std::iter::repeat_with(move || {
            let response = self.next_response(&request, length_at_call);
            request.resume_token = response.resume_token.clone();
            Ok(response)
        })))
    }
}
