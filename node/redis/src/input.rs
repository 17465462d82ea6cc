//! The bytes that a connection has read and not parsed yet.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::memory::{ALLOWANCE, Pool, Reservation};
use crate::statistics::Statistics;

/// The size of a read after one that filled its buffer, and the most input that is parsed ahead.
pub(crate) const LARGE_READ_BYTES: usize = 128 << 10;

/// How far a connection may read ahead.
#[derive(Clone, Copy)]
pub(crate) struct ReadLimit {
    pub(crate) bytes: usize,
    /// Whether the connection may read a large command.
    pub(crate) is_admitted: bool,
}

pub(crate) struct Input {
    pub(crate) buffer: BytesMut,
    pub(crate) has_ended: bool,
    /// The latest read found no room.
    pub(crate) is_full: bool,
    expects_more: bool,
    memory: Reservation,
    pool: Arc<Pool>,
    statistics: Arc<Statistics>,
}

impl Input {
    pub(crate) fn new(pool: Arc<Pool>, statistics: Arc<Statistics>) -> Self {
        let memory = pool.reservation(ALLOWANCE);
        Self {
            buffer: BytesMut::new(),
            has_ended: false,
            is_full: false,
            expects_more: false,
            memory,
            pool,
            statistics,
        }
    }

    pub(crate) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        limit: ReadLimit,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let was_large = self.expects_more;
        ready!(self.poll_read_once(stream, limit, context))?;
        // A pipeline that is a little longer than the small buffer would otherwise run as two batches.
        if self.expects_more && !was_large {
            let _ = self.poll_read_once(stream, limit, context)?;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads ahead, and is ready once the input has ended or failed.
    pub(crate) fn poll_end(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        limit: ReadLimit,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        while !self.has_ended {
            // A failover delays many pipelines at once, and their input must leave room for commands and replies.
            if self.buffer.len() >= LARGE_READ_BYTES && self.pool.used() >= self.pool.limit / 2 {
                return Poll::Pending;
            }
            if ready!(self.poll_read_once(stream, limit, context)).is_err() {
                self.has_ended = true;
            }
        }
        Poll::Ready(())
    }

    /// Frees a large buffer if it is empty.
    pub(crate) fn release(&mut self) {
        if self.buffer.is_empty() && self.memory.bytes() > ALLOWANCE {
            self.buffer = BytesMut::new();
            self.memory.try_resize(0);
        }
    }

    fn poll_read_once(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        limit: ReadLimit,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let size = self.reserve(limit);
        self.is_full = size.is_none() && !self.has_ended;
        let Some(size) = size else { return Poll::Pending };
        let polled = pin!(stream.read_buf(&mut (&mut self.buffer).limit(size))).poll(context)?;
        self.expects_more = polled == Poll::Ready(size);
        self.release();
        let read = ready!(polled);
        self.has_ended = read == 0;
        self.statistics.received_bytes.add(read);
        Poll::Ready(Ok(()))
    }

    /// Makes room for the next read and returns its size. `None`: the client must read its replies first.
    fn reserve(&mut self, limit: ReadLimit) -> Option<usize> {
        // Backlogs leave room for replies, without which none of them could shrink.
        if self.has_ended || (self.buffer.len() >= LARGE_READ_BYTES && self.pool.used() >= self.pool.limit / 8 * 7) {
            return None;
        }
        // The input of connections that wait for admission must not fill the pool.
        let reads_ahead = self.expects_more && (limit.is_admitted || self.pool.used() < self.pool.limit / 2);
        let preferred = if reads_ahead { LARGE_READ_BYTES } else { ALLOWANCE };
        let size = [preferred, ALLOWANCE].into_iter().find(|size| {
            let peak = self.memory.bytes().max(self.buffer.len() + size);
            self.buffer.len() + size <= limit.bytes && self.memory.try_resize(peak)
        })?;
        self.buffer.reserve(size);
        Some(size)
    }
}
