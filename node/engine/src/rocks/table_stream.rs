//! Writing a table file that is taken away as it grows, and never reaches a device.
//!
//! RocksDB writes tables to a path alone, and syncs them. So it is given the path of a file in memory, of which what was taken is
//! given back to the system.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use rocksdb::{EnvOptions, Options, SstFileWriter};
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
use self_cell::self_cell;

use super::tuning::DICTIONARY_SAMPLE_BYTES;
use crate::error::{IoContext, Result, RocksContext};

/// Bytes that are taken at once, but for the last ones. Whole pages.
pub(crate) const PART_BYTES: u64 = 256 << 10;

self_cell!(
    struct Writer {
        owner: (Options, EnvOptions),
        #[covariant]
        dependent: SstFileWriter,
    }
);

/// A table file on its way out.
pub(crate) struct TableStream {
    writer: Writer,
    file: File,
    path: PathBuf,
    taken: u64,
    /// Its length, once it has ended.
    length: Option<u64>,
}

impl TableStream {
    /// Begins a table as a tier with these options has them.
    pub(crate) fn begin(options: &Options) -> Result<Self> {
        let descriptors = PathBuf::from("/proc/self/fd");
        let made = memfd_create("export", MemfdFlags::CLOEXEC).map_err(std::io::Error::from);
        let file = File::from(made.on("create an in-memory file in", &descriptors)?);
        let path = descriptors.join(file.as_raw_fd().to_string());
        let mut options = options.clone();
        options.set_compression_options_max_dict_buffer_bytes(DICTIONARY_SAMPLE_BYTES);
        let mut in_parts = EnvOptions::default();
        in_parts.set_writable_file_max_buffer_size(PART_BYTES as usize);
        let mut writer = Writer::new((options, in_parts), |(options, in_parts)| {
            SstFileWriter::create_with_env_options(options, in_parts)
        });
        writer.with_dependent_mut(|_, writer| writer.open(&path)).attempting("start an export file")?;
        Ok(Self { writer, file, path, taken: 0, length: None })
    }

    /// Adds a record, whose key is above all before it.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.writer.with_dependent_mut(|_, writer| writer.put(key, value)).attempting("write an export file")
    }

    /// Adds index and filter: from here on all of it can be taken.
    pub(crate) fn end(&mut self) -> Result<()> {
        self.writer.with_dependent_mut(|_, writer| writer.finish()).attempting("finish an export file")?;
        self.length = Some(self.file.metadata().on("stat", &self.path)?.len());
        Ok(())
    }

    /// The next bytes and their offset; `None` where there are too few yet, or all were taken.
    pub(crate) fn take(&mut self) -> Result<Option<(u64, Bytes)>> {
        // The writer counts what is still in its buffer.
        let is_due = || self.writer.borrow_dependent().file_size() >= self.taken + 2 * PART_BYTES;
        let bytes = match self.length {
            Some(length) if self.taken < length => PART_BYTES.min(length - self.taken),
            None if is_due() => PART_BYTES,
            Some(_) | None => return Ok(None),
        };
        let (offset, mut content) = (self.taken, vec![0; bytes as usize]);
        self.file.read_exact_at(&mut content, offset).on("read an export file from", &self.path)?;
        let freed = fallocate(&self.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, bytes);
        freed.map_err(std::io::Error::from).on("release the memory of", &self.path)?;
        self.taken += bytes;
        Ok(Some((offset, content.into())))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn what_was_taken_of_a_table_takes_no_memory() {
        let mut options = Options::default();
        options.set_compression_type(rocksdb::DBCompressionType::None);
        let mut table = TableStream::begin(&options).unwrap();
        for key in 0..1000_u32 {
            table.put(&key.to_be_bytes(), &[7; 10_000]).unwrap();
            while table.take().unwrap().is_some() {}
            assert!(table.file.metadata().unwrap().blocks() * 512 <= 16 * PART_BYTES, "after {key} records");
        }
        assert!(table.taken > 9_000_000);
    }

    #[test]
    fn a_table_with_a_dictionary_is_not_held_back_until_its_end() {
        let mut options = Options::default();
        options.set_compression_type(rocksdb::DBCompressionType::Zstd);
        options.set_compression_options(-14, 1, 0, 16 << 10);
        let (mut table, mut random) = (TableStream::begin(&options).unwrap(), ChaCha8Rng::seed_from_u64(1));
        for key in 0..600_u32 {
            table.put(&key.to_be_bytes(), &random.random::<[u8; 10_000]>()).unwrap();
        }
        assert!(table.take().unwrap().is_some());
    }
}
