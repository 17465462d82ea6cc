//! `MULTI`, `EXEC` and `WATCH`. A transaction is one program.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_structures::{Reply, keys};
use tokio::time::Instant;

use super::Session;
use super::programs::{Unit, is_mapped};
use crate::error::{Error, Result};
use crate::memory::{ALLOWANCE, ITEM_OVERHEAD, Reservation, footprint};
use crate::output::Output;
use crate::parser::{MAX_ARGUMENT_BYTES, MAX_COMMAND_BYTES, check_large_bytes};
use crate::table::{Action, Call};

/// A leader of 0.2.0 changes every token that it evicts, so a block with too many could never commit. While such a leader may exist, further
/// keys must only be missing.
const MAX_TOKEN_BYTES: usize = 128 << 10;

/// The state of the watched keys at their `WATCH`, by stored key.
#[derive(Default)]
pub(super) struct Watched {
    pub(super) versions: BTreeMap<Bytes, Option<u64>>,
    /// The watch tokens of missing keys, which have no version to compare.
    pub(super) tokens: Vec<(Bytes, u64)>,
}

pub(super) struct Transaction {
    is_open: bool,
    /// A command was refused after `MULTI`.
    has_failed: bool,
    /// A `WATCH` failed or met a write. The client may have pipelined `EXEC` behind it, which must not run unguarded.
    has_lost_watch: bool,
    calls: Vec<Call>,
    watched: Watched,
    memory: Reservation,
    /// The part of the memory that arguments over [`MAX_ARGUMENT_BYTES`] take.
    large_bytes: usize,
}

impl Transaction {
    pub(super) fn new(output: &Output) -> Self {
        let (calls, watched, memory) = (Vec::new(), Watched::default(), output.reservation(ALLOWANCE));
        Self { is_open: false, has_failed: false, has_lost_watch: false, calls, watched, memory, large_bytes: 0 }
    }

    pub(super) fn is_watching(&self) -> bool {
        !self.watched.versions.is_empty()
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

    async fn push(&mut self, call: Call) -> Result<()> {
        if let Action::Standalone(_) = call.spec.action {
            return Err(format!("ERR Command '{}' not allowed inside a transaction", call.spec.name).into());
        }
        if !self.has_failed {
            self.reserve(&call.words).await?;
            self.calls.push(call);
        }
        Ok(())
    }

    async fn reserve(&mut self, words: &[Bytes]) -> Result<()> {
        self.large_bytes += words.iter().map(Bytes::len).filter(|len| *len > MAX_ARGUMENT_BYTES).sum::<usize>();
        check_large_bytes(self.large_bytes, self.memory.max_string_bytes())?;
        if self.memory.bytes() + footprint(words) > self.large_bytes + MAX_COMMAND_BYTES {
            return Err(Error::fixed("ERR the transaction exceeds the limit of 32 MiB"));
        }
        self.memory.resize(self.memory.bytes() + footprint(words)).await
    }
}

impl Session {
    pub(crate) const fn is_in_transaction(&self) -> bool {
        self.transaction.is_open
    }

    pub(super) fn take_transaction(&mut self) -> Transaction {
        std::mem::replace(&mut self.transaction, Transaction::new(&self.output))
    }

    pub(super) async fn queue_in_transaction(&mut self, call: Call) {
        let spec = call.spec;
        match self.transaction.push(call).await {
            Ok(()) => self.output.push(&Reply::Status("QUEUED")),
            Err(error) => self.reject(spec, error),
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

    async fn add_watches(&mut self, names: &[Bytes]) -> Result<()> {
        let storage = &self.frontend.storage;
        if names.iter().any(is_mapped) {
            storage.require_v2_programs().await?;
        }
        // A key whose name is too long never exists, so it never changes.
        let valid = names.iter().filter(|name| name.len() <= keys::MAX_NAME_BYTES);
        let mut keys: Vec<Bytes> = valid.map(|name| keys::stored(self.database, name)).collect();
        keys.retain(|key| !self.transaction.watched.versions.contains_key(key));
        self.transaction.reserve(&keys).await?;
        let versions = storage.versions(keys).await?;
        let mut missing: Vec<_> =
            versions.iter().filter(|(_, version)| version.is_none()).map(|(key, _)| key.clone()).collect();
        if storage.limits_watch_tokens() {
            let mut bytes: usize =
                self.transaction.watched.tokens.iter().map(|(key, _)| key.len() + ITEM_OVERHEAD).sum();
            missing.retain(|key| {
                bytes += key.len() + ITEM_OVERHEAD;
                bytes <= MAX_TOKEN_BYTES
            });
        }
        if !missing.is_empty() && storage.runs_v2_programs() {
            let tokens = storage.watch_tokens(missing.clone()).await?;
            for (key, token) in missing.into_iter().zip(tokens) {
                self.transaction.has_lost_watch |= token.is_none();
                self.transaction.watched.tokens.extend(token.map(|token| (key, token)));
            }
        }
        self.transaction.watched.versions.extend(versions);
        Ok(())
    }

    /// `None`: the reply has been written, or the connection closes without one.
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
        let writes = |call: &Call| matches!(call.spec.action, Action::Data(command) if !command.is_read_only());
        let kind = if transaction.calls.iter().any(writes) { "write" } else { "read" };
        let is_tracked = self.tracks_reads() || self.tracks_prefixes();
        self.track_reads(&transaction.calls).await;
        let executed = self.execute(&transaction.calls, Unit::Transaction(&transaction.watched)).await;
        self.log_if_slow("exec", &transaction.calls, started.elapsed());
        let mut replies = match executed {
            Err(error) if self.closes_after(&transaction.calls, &error) => return Ok(None),
            result => result?,
        };
        if replies.is_aborted() {
            return Ok(Some(Reply::NullArray));
        }
        self.output.push_encoded(format!("*{}\r\n", transaction.calls.len()).as_bytes());
        // The header is not the reply of a command.
        self.output.take_failures();
        for call in &transaction.calls {
            if let Action::Local(command) = call.spec.action {
                let audit = self.audit(call);
                let reply = self.local(command, call).await;
                audit.finish(reply.as_ref().err());
                self.output.push_result(reply);
            } else {
                self.output.push_final(&replies.take()).await;
            }
        }
        if !is_tracked {
            self.invalidate_untracked(&transaction.calls);
        }
        self.record(kind, transaction.calls.iter().map(|call| call.spec), started);
        Ok(None)
    }
}
