//! The frames that wait for a connection's next write. No method does I/O.

use std::collections::VecDeque;

use bytes::Bytes;
use thermocline_kv::byte_bound::HeldBytes;

use super::codec::{Kind, put_header};

/// A write carries this much of the large responses, so that they delay no small frame for long.
pub(super) const PART_BYTES: usize = 128 << 10;

/// The frames of one write.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    /// The responses count against the node's memory until they are written.
    pub(super) held: Vec<HeldBytes>,
}

pub(super) struct LargeResponse {
    pub(super) id: u64,
    pub(super) unsent: Bytes,
    pub(super) held: Option<HeldBytes>,
}

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) batch: Batch,
    /// The share of requests in `batch`.
    pub(super) request_bytes: usize,
    pub(super) large: VecDeque<LargeResponse>,
}

impl Outbox {
    /// Adds a frame without a payload.
    pub(super) fn signal(&mut self, kind: Kind, id: u64) {
        put_header(&mut self.batch.bytes, kind, id, 0);
    }

    /// About the size of the next write. It is 0 only if nothing waits.
    pub(super) fn ready_bytes(&self) -> usize {
        self.batch.bytes.len() + if self.large.is_empty() { 0 } else { PART_BYTES }
    }

    /// Exchanges an empty batch for the next one.
    pub(super) fn take(&mut self, next: &mut Batch) {
        std::mem::swap(&mut self.batch, next);
        self.request_bytes = 0;
        let Some(large) = self.large.front_mut() else { return };
        let part = large.unsent.split_to(large.unsent.len().min(PART_BYTES));
        let kind = if large.unsent.is_empty() { Kind::LastPart } else { Kind::Part };
        put_header(&mut next.bytes, kind, large.id, part.len());
        next.bytes.extend_from_slice(&part);
        if kind == Kind::LastPart {
            next.held.extend(self.large.pop_front().and_then(|large| large.held));
        }
    }
}
