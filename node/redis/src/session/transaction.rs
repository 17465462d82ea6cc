//! `MULTI`, `EXEC` and `WATCH`. A transaction is one program.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::{Reply, check_key};
use tokio::time::Instant;

use super::Session;
use crate::error::{Error, Result};
use crate::memory::{ALLOWANCE, Pool, Reservation, footprint};
use crate::parser::MAX_COMMAND_BYTES;
use crate::table::{Action, Call};

pub(super) struct Transaction {
    is_open: bool,
    /// A command was refused after `MULTI`.
    has_failed: bool,
    /// A `WATCH` failed. The client may have pipelined `EXEC` behind it, which must not run unguarded.
    has_lost_watch: bool,
    calls: Vec<Call>,
    watched: BTreeMap<Bytes, Option<u64>>,
    memory: Reservation,
}

impl Transaction {
    pub(super) fn new(pool: &Arc<Pool>) -> Self {
        let (calls, watched, memory) = (Vec::new(), BTreeMap::new(), pool.reservation(ALLOWANCE));
        Self { is_open: false, has_failed: false, has_lost_watch: false, calls, watched, memory }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    pub(super) fn open(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_open, true) {
            Err(Error::fixed("ERR MULTI calls can not be nested"))
        } else {
            Ok(())
        }
    }

    /// Makes `EXEC` fail, if the transaction is open.
    pub(super) fn fail(&mut self) {
        self.has_failed = self.is_open;
        for call in std::mem::take(&mut self.calls) {
            self.memory.shrink(footprint(&call.words));
        }
    }

    fn push(&mut self, call: Call) -> Result<()> {
        if let Action::Standalone(_) = call.spec.action {
            return Err(format!("ERR Command '{}' not allowed inside a transaction", call.spec.name).into());
        }
        if !self.has_failed {
            self.reserve(&call.words)?;
            self.calls.push(call);
        }
        Ok(())
    }

    fn reserve(&mut self, words: &[Bytes]) -> Result<()> {
        if self.memory.bytes() + footprint(words) > MAX_COMMAND_BYTES {
            return Err(Error::fixed("ERR the transaction exceeds the limit of 32 MiB"));
        }
        self.memory.grow(footprint(words))
    }
}

impl Session {
    pub(super) fn take_transaction(&mut self) -> Transaction {
        std::mem::replace(&mut self.transaction, Transaction::new(&self.frontend.pool))
    }

    pub(super) fn queue_in_transaction(&mut self, call: Call) {
        match self.transaction.push(call) {
            Ok(()) => self.output.push(&Reply::Status("QUEUED")),
            Err(error) => self.refuse(error),
        }
    }

    pub(super) fn discard(&mut self) -> Result<()> {
        if !self.transaction.is_open {
            return Err(Error::fixed("ERR DISCARD without MULTI"));
        }
        self.take_transaction();
        Ok(())
    }

    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Result<()> {
        if self.transaction.is_open {
            return Err(Error::fixed("ERR WATCH inside MULTI is not allowed"));
        }
        self.add_watches(keys).await.inspect_err(|_| self.transaction.has_lost_watch = true)
    }

    async fn add_watches(&mut self, keys: &[Bytes]) -> Result<()> {
        let mut keys = keys.to_vec();
        // An invalid key never exists, so it never changes.
        keys.retain(|key| check_key(key).is_ok() && !self.transaction.watched.contains_key(key));
        self.transaction.reserve(&keys)?;
        self.transaction.watched.extend(self.frontend.storage.versions(keys).await?);
        Ok(())
    }

    /// `None`: the reply has been written.
    pub(super) async fn exec(&mut self) -> Result<Option<Reply>> {
        if !self.transaction.is_open {
            return Err(Error::fixed("ERR EXEC without MULTI"));
        }
        let (transaction, started) = (self.take_transaction(), Instant::now());
        if transaction.has_failed {
            return Err(Error::fixed("EXECABORT Transaction discarded because of previous errors."));
        }
        if transaction.has_lost_watch {
            return Ok(Some(Reply::NullArray));
        }
        let mut program = self.program(&transaction.calls);
        transaction.watched.into_iter().for_each(|(key, version)| program.watch(key, version));
        // Distinguishes a transaction without commands from an aborted one.
        program.push_reply(&Reply::OK);
        let kind = if program.is_read_only() { "read" } else { "write" };
        let mut replies = self.frontend.execute(program).await?;
        if replies.is_aborted() {
            return Ok(Some(Reply::NullArray));
        }
        self.output.push_encoded(format!("*{}\r\n", transaction.calls.len()).as_bytes());
        for call in &transaction.calls {
            if let Action::Local(command) = call.spec.action {
                let reply = self.local(command, call).await;
                self.output.push_result(reply);
            } else {
                self.output.push_final(&replies.take()).await;
            }
        }
        self.record(kind, transaction.calls.iter().map(|call| call.spec), started);
        Ok(None)
    }
}
