//! The encoded replies that a connection has not sent yet.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply};

use crate::error::{Error, Result};
use crate::memory::{ALLOWANCE, Pool, Reservation};
use crate::statistics::Statistics;

/// The framing of a reply around its strings.
const FRAMING_BYTES: usize = 128;

pub(crate) struct Output {
    pub(crate) protocol: Protocol,
    /// Drops replies, but not the messages of subscriptions.
    pub(crate) is_muted: bool,
    buffer: Vec<u8>,
    sent: usize,
    /// How far the buffer may outgrow its allowance, until it has been sent. `None`: it may not.
    credit: Option<usize>,
    tally: Tally,
    memory: Reservation,
    pool: Arc<Pool>,
    statistics: Arc<Statistics>,
}

/// The replies since the last [`Output::take_failures`].
#[derive(Default)]
struct Tally {
    replies: usize,
    failures: Vec<usize>,
}

impl Output {
    pub(crate) fn new(pool: &Arc<Pool>, statistics: Arc<Statistics>) -> Self {
        // A buffer that is almost full must still have room for a small reply.
        let memory = pool.reservation_with_overdraft(2 * ALLOWANCE);
        Self {
            protocol: Protocol::default(),
            is_muted: false,
            buffer: Vec::new(),
            sent: 0,
            credit: Some(0),
            tally: Tally::default(),
            memory,
            pool: Arc::clone(pool),
            statistics,
        }
    }

    /// Another reservation of the same connection, which shares its use of the overdraft.
    pub(crate) fn reservation(&self, allowance: usize) -> Reservation {
        self.memory.sibling(allowance)
    }

    /// Whether further commands must wait until the client has read its replies.
    pub(crate) fn is_full(&self) -> bool {
        let Some(excess) = self.buffer.len().checked_sub(ALLOWANCE) else { return false };
        // The rest of the pool is left to the replies of other clients.
        self.credit.is_none_or(|credit| excess >= credit) || self.pool.used() >= self.pool.limit / 16 * 15
    }

    /// Lets the replies that the client has left unread grow by this much. They stay clear of the overdraft.
    pub(crate) fn grant_credit(&mut self, bytes: usize) {
        if !self.buffer.is_empty() {
            self.credit = self.credit.map(|credit| credit.saturating_add(bytes).min(self.pool.limit / 16 * 7));
        }
    }

    /// Ends the credit until the client has read its replies. Returns whether the buffer was using it, and so is full now.
    pub(crate) fn revoke_credit(&mut self) -> bool {
        self.credit.take().is_some_and(|credit| credit > 0) && self.is_full()
    }

    /// Makes room for a reply of this size, if the pool has it.
    pub(crate) fn try_reserve(&mut self, bytes: usize) -> bool {
        if self.is_muted {
            return true;
        }
        let fits = self.memory.try_resize(self.buffer.len() + bytes + FRAMING_BYTES);
        if fits {
            self.buffer.reserve(bytes + FRAMING_BYTES);
        }
        fits
    }

    /// As [`try_reserve`](Self::try_reserve), but waits a while for room.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.memory.resize(self.buffer.len() + bytes + FRAMING_BYTES).await
    }

    /// Appends a reply, or an error if a large one does not fit.
    pub(crate) fn push(&mut self, reply: &Reply) {
        let start = self.buffer.len();
        reply.encode(self.protocol, &mut self.buffer);
        match reply {
            Reply::Push(_) => {}
            Reply::Error(text) => self.count(Some(text.as_bytes())),
            _ => self.count(None),
        }
        if self.is_muted && !matches!(reply, Reply::Push(_)) {
            return self.buffer.truncate(start);
        }
        // Pushes are counted by their subscription or reserved beforehand.
        let may_drop = self.buffer.len() - start > FRAMING_BYTES && !matches!(reply, Reply::Error(_) | Reply::Push(_));
        if !self.memory.try_resize(self.buffer.len()) && may_drop {
            self.buffer.truncate(start);
            self.buffer.shrink_to_fit();
            self.tally.replies -= 1;
            self.push_error(Error::REPLY_DROPPED);
        }
    }

    pub(crate) fn push_result(&mut self, result: Result<Reply>) {
        match result {
            Ok(reply) => self.push(&reply),
            Err(error) => self.push_error(error),
        }
    }

    pub(crate) fn push_error(&mut self, error: Error) {
        self.statistics.server_errors.add(usize::from(error.is_server_error()));
        self.push(&error.into());
    }

    /// Appends an encoded reply for which there is room.
    pub(crate) fn push_encoded(&mut self, reply: &[u8]) {
        self.count(reply.strip_prefix(b"-"));
        if !self.is_muted {
            self.buffer.extend_from_slice(reply);
        }
    }

    /// Appends an encoded reply if the pool has room. A large one replaces an empty buffer, which saves a copy.
    pub(crate) fn try_push_encoded(&mut self, reply: Bytes) -> bool {
        let is_adopted = self.buffer.is_empty() && !self.is_muted && reply.len() > 2 * ALLOWANCE;
        if is_adopted && self.memory.try_resize(reply.len() + FRAMING_BYTES) {
            self.count(reply.strip_prefix(b"-"));
            self.buffer = reply.into();
        } else if self.try_reserve(reply.len()) {
            self.push_encoded(&reply);
        } else {
            return false;
        }
        true
    }

    /// Appends the encoded reply of a command that cannot run again.
    pub(crate) async fn push_final(&mut self, reply: &[u8]) {
        let is_small = reply.len() <= FRAMING_BYTES;
        // A full buffer does not wait: the memory that it lacks may be its own.
        if self.try_reserve(reply.len()) || is_small || (!self.is_full() && self.reserve(reply.len()).await.is_ok()) {
            self.push_encoded(reply);
        } else {
            self.push_error(Error::REPLY_DROPPED);
        }
    }

    fn count(&mut self, error: Option<&[u8]>) {
        if let Some(text) = error {
            self.statistics.count_error(text);
            self.tally.failures.push(self.tally.replies);
        }
        self.tally.replies += 1;
    }

    /// The ascending positions of the errors among the replies since the last call.
    pub(crate) fn take_failures(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.tally).failures
    }

    pub(crate) fn unsent(&self) -> &[u8] {
        &self.buffer[self.sent..]
    }

    pub(crate) fn mark_sent(&mut self, bytes: usize) {
        self.statistics.sent_bytes.add(bytes);
        self.sent += bytes;
        if self.sent == self.buffer.len() {
            (self.sent, self.credit) = (0, Some(0));
            self.buffer.clear();
            self.buffer.shrink_to(2 * ALLOWANCE);
            self.memory.try_resize(0);
        }
    }
}
