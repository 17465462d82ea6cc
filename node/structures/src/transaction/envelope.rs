//! Collects what the front end does after the commit: waking clients, publishing and blocking.

use bytes::Bytes;

use super::Transaction;
use crate::error::{Error, Result, ensure};
use crate::events::{self, Written};
use crate::limits::{CHANGE_OVERHEAD_BYTES, MAX_ENVELOPE_BYTES};
use crate::{Block, Command, Publication};

/// The causes of the current command's keyspace notifications.
#[derive(Default)]
pub(super) struct Causes {
    written: Vec<Written>,
    noted: Vec<(Bytes, &'static str)>,
}

impl Transaction<'_> {
    /// Wakes the clients that are blocked on a name, if the program commits a change to it.
    pub(crate) fn wake(&mut self, name: &Bytes) {
        let key = self.stored(name);
        // A wake-up that does not fit is dropped: waiters also poll.
        if self.is_v2() && !self.ready.contains(&key) && self.reserve_envelope(key.len()).is_ok() {
            self.ready.insert(key);
        }
    }

    /// Asks the front end to wait and try again. `MULTI` blocks and scripts ignore this.
    pub(crate) fn block(&mut self, block: Block) {
        if self.is_v2() && !self.context.options.atomic && !self.in_script() {
            self.block = Some(block);
        }
    }

    /// Queues a message until the commit.
    pub(crate) fn publish(&mut self, message: Publication) -> Result<()> {
        self.reserve_envelope(message.channel.len() + message.payload.len())?;
        self.messages.push(message);
        Ok(())
    }

    fn reserve_envelope(&mut self, bytes: usize) -> Result<()> {
        let total = self.envelope_bytes + CHANGE_OVERHEAD_BYTES + bytes;
        ensure(total <= MAX_ENVELOPE_BYTES, Error::TOO_MANY_MESSAGES)?;
        self.envelope_bytes = total;
        Ok(())
    }

    /// Runs a command, and queues its keyspace notifications if it succeeds.
    pub(crate) fn notifying<T>(
        &mut self,
        command: &Command,
        words: &[Bytes],
        run: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let result = run(self);
        let Causes { written, noted } = std::mem::take(&mut self.causes);
        if result.is_ok() && !(written.is_empty() && noted.is_empty()) {
            for message in events::messages(self.context.options.events, command, words, &written, &noted) {
                // Delivery is at most once, so notifications that do not fit never fail the write.
                if self.publish(message).is_err() {
                    break;
                }
            }
        }
        result
    }

    /// Reports an event of a stream or hash that the words of the command do not imply. That of a hash does not repeat.
    pub(crate) fn notify(&mut self, name: &Bytes, event: &'static str) {
        let is_known = || self.causes.noted.iter().any(|noted| (&noted.0, noted.1) == (name, event));
        if self.context.options.events != 0 && !(events::is_of_hash(event) && is_known()) {
            self.causes.noted.push((name.clone(), event));
        }
    }

    /// Must precede the write, to see whether it creates the key.
    pub(super) fn note_write(&mut self, name: &Bytes, exists: bool) -> Result<()> {
        let enabled = self.context.options.events;
        if enabled != 0 {
            let created = exists && events::reports_creation(enabled) && self.metadata(name)?.is_none();
            self.causes.written.push(Written { database: self.database, name: name.clone(), exists, created });
        }
        Ok(())
    }
}
