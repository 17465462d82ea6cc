//! Writes the element records of a new generation, of any size.
//!
//! No head names them yet, so they are invisible. A large generation is therefore *staged*: it goes to the store while the
//! program runs, and only its head is among the program's changes. If those are discarded, the records are orphans.

use bytes::Bytes;

use super::Transaction;
use crate::error::{Error, Result, ensure};
use crate::layout::{ELEMENT_OVERHEAD_BYTES, element_key};
use crate::limits::{CHANGE_OVERHEAD_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES};
use crate::{Entry, Kind};

/// A generation of up to this size is an ordinary change, if the program has room for it.
const UNSTAGED_BYTES: usize = 8 << 20;
/// Staged records go to the store in batches that end at this size.
const BATCH_BYTES: usize = 1 << 20;

/// Its records cannot be read before [`finish`](Self::finish). Only version 3 programs may use it.
pub(crate) struct NewGeneration {
    key: Bytes,
    /// Its number, once it is staged.
    staged_as: Option<u64>,
    /// The subkeys and values that are not written yet, and their size as changes.
    pending: Vec<(Bytes, Bytes)>,
    pending_bytes: usize,
}

impl NewGeneration {
    /// An empty generation for the head at a stored key.
    pub(crate) const fn new(key: Bytes) -> Self {
        Self { key, staged_as: None, pending: Vec::new(), pending_bytes: 0 }
    }

    /// Adds a record. The subkeys must be distinct, and may come in any order.
    pub(crate) fn put(&mut self, tx: &mut Transaction<'_>, subkey: Bytes, value: Bytes) -> Result<()> {
        ensure(value.len() <= MAX_VALUE_BYTES, Error::VALUE_TOO_LARGE)?;
        ensure(self.key.len() + ELEMENT_OVERHEAD_BYTES + subkey.len() <= MAX_KEY_BYTES, Error::CORRUPT)?;
        self.pending_bytes += self.record_bytes(&subkey, &value);
        self.pending.push((subkey, value));
        if self.staged_as.is_none() && self.pending_bytes > UNSTAGED_BYTES {
            self.staged_as = tx.begin_staging(&self.key)?;
        }
        match self.staged_as {
            Some(generation) if self.pending_bytes >= BATCH_BYTES => self.stage(tx, generation),
            Some(_) => Ok(()),
            None => ensure(self.pending_bytes <= tx.budget.change_bytes, Error::CHANGES_TOO_LARGE),
        }
    }

    /// Writes the remaining records, and returns the number for the head.
    pub(crate) fn finish(mut self, tx: &mut Transaction<'_>) -> Result<u64> {
        if self.staged_as.is_none()
            && (tx.is_staging() || !tx.has_room(&self.key, self.pending.len(), self.pending_bytes))
        {
            self.staged_as = tx.begin_staging(&self.key)?;
        }
        if let Some(generation) = self.staged_as {
            return self.stage(tx, generation).map(|()| generation);
        }
        self.check_shard(tx)?;
        let generation = tx.random.next();
        for (subkey, value) in self.pending {
            tx.put_record(&element_key(&self.key, generation, &subkey), Entry::new(Kind::Element, value, 0))?;
        }
        Ok(generation)
    }

    fn record_bytes(&self, subkey: &[u8], value: &[u8]) -> usize {
        CHANGE_OVERHEAD_BYTES + self.key.len() + ELEMENT_OVERHEAD_BYTES + subkey.len() + value.len()
    }

    fn check_shard(&self, tx: &Transaction<'_>) -> Result<()> {
        ensure(tx.owns(&element_key(&self.key, u64::MAX, &[u8::MAX])), Error::DIVIDED_COLLECTION)
    }

    fn stage(&mut self, tx: &mut Transaction<'_>, generation: u64) -> Result<()> {
        self.check_shard(tx)?;
        tx.charge(self.pending.len(), std::mem::take(&mut self.pending_bytes))?;
        let (mut pending, mut batch, mut bytes) = (std::mem::take(&mut self.pending).into_iter().peekable(), vec![], 0);
        while let Some((subkey, value)) = pending.next() {
            bytes += self.record_bytes(&subkey, &value);
            batch.push((element_key(&self.key, generation, &subkey), value));
            if bytes >= BATCH_BYTES || pending.peek().is_none() {
                tx.records.stage(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        Ok(())
    }
}
