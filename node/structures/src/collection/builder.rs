//! Turns a stream of elements into the records of a new generation, packed or not.

use bytes::Bytes;

use super::runs::RUN_BYTES;
use crate::error::Result;
use crate::layout::Header;
use crate::transaction::{NewGeneration, Transaction};
use crate::wire::put_bytes;

pub(super) struct Builder {
    records: NewGeneration,
    packed: bool,
    /// The unfinished run, and the subkey of its last element.
    run: Vec<u8>,
    last: Vec<u8>,
    largest: usize,
}

impl Builder {
    pub(super) const fn new(key: Bytes, packed: bool) -> Self {
        Self { records: NewGeneration::new(key), packed, run: Vec::new(), last: Vec::new(), largest: 0 }
    }

    /// Adds an element. In a packed generation, the subkeys of each tag must be consecutive and ascend.
    ///
    /// It copies the element, because a slice would keep the whole page of a scan in memory.
    pub(super) fn push(&mut self, tx: &mut Transaction<'_>, subkey: &[u8], value: &[u8]) -> Result<()> {
        self.largest = self.largest.max(value.len());
        if !self.packed {
            return self.records.put(tx, Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value));
        }
        if self.last.first() != subkey.first() || self.run.len() + subkey.len() + value.len() > RUN_BYTES {
            self.end_run(tx)?;
        }
        put_bytes(&mut self.run, subkey);
        put_bytes(&mut self.run, value);
        subkey.clone_into(&mut self.last);
        Ok(())
    }

    fn end_run(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        if self.run.is_empty() {
            return Ok(());
        }
        let run = Bytes::copy_from_slice(&self.run);
        self.run.clear();
        self.records.put(tx, Bytes::copy_from_slice(&self.last), run)
    }

    /// Makes `header` name the generation.
    pub(super) fn finish(mut self, tx: &mut Transaction<'_>, header: &mut Header) -> Result<()> {
        self.end_run(tx)?;
        header.generation = Some(self.records.finish(tx)?);
        header.largest = u32::try_from(self.largest).unwrap_or(u32::MAX);
        (header.packed, header.trimmed) = (self.packed, false);
        Ok(())
    }
}
