//! Writes a large string into a new generation. It holds one chunk at a time.

use bytes::Bytes;

use super::chunk::{self, Chunk, Extent, ZEROS, paste};
use super::head::{Chunks, Generation, Head, can_be_large, subkey};
use crate::error::{Error, Result, ensure};
use crate::transaction::{NewGeneration, Transaction};

pub(super) const ONE_RECORD: &str =
    "ERR a string under this key is limited to 8 MiB, because the key is too long or a shard starts right after it";

pub(crate) struct Writer {
    len: usize,
    records: NewGeneration,
    generation: Generation,
    /// The chunk that is being filled, with its index.
    open: Option<(usize, Box<Chunk>)>,
}

impl Writer {
    /// Starts a string of `len` zeros for a name. `len` must exceed 8 MiB.
    pub(crate) fn new(tx: &mut Transaction<'_>, name: &Bytes, len: usize) -> Result<Self> {
        let key = tx.stored(name);
        ensure(can_be_large(&key, |last| tx.owns(last)), Error::limit(ONE_RECORD))?;
        tx.before_long_work()?;
        Ok(Self { len, records: NewGeneration::new(key), generation: Generation::default(), open: None })
    }

    /// Sets bytes that follow all earlier ones.
    pub(crate) fn push(&mut self, tx: &mut Transaction<'_>, extent: Extent<'_>) -> Result<()> {
        for (index, piece) in chunk::pieces(extent).filter(|(_, (_, bytes))| !chunk::is_blank(bytes)) {
            if self.open.as_ref().is_some_and(|(open, _)| *open != index) {
                self.flush(tx)?;
            }
            let (_, chunk) = self.open.get_or_insert_with(|| (index, Box::new(*ZEROS)));
            paste(chunk.as_mut_slice(), piece);
        }
        Ok(())
    }

    /// The head that makes the string visible, once the caller has written it.
    pub(crate) fn finish(mut self, tx: &mut Transaction<'_>) -> Result<Head> {
        self.flush(tx)?;
        let generation = Generation { number: self.records.finish(tx)?, ..self.generation };
        Ok(Head { len: self.len, chunks: Chunks::Records(generation) })
    }

    fn flush(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        let Some((index, chunk)) = self.open.take() else { return Ok(()) };
        let encoded = chunk::encode(&chunk);
        self.generation.records += 1;
        self.generation.bytes += encoded.len();
        self.records.put(tx, Bytes::copy_from_slice(&subkey(index)), encoded)
    }
}
