//! Sorted records in an anonymous temporary file, which disappears with the process.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use thermocline_proto::v1::TieredRecord;
use tokio::task::spawn_blocking;

use crate::error::{Error, Result};
use crate::format::{ObjectRef, Sealed, seal, unseal};
use crate::merge::{self, Batches};
use crate::{chunk, ranges};

const BLOCK_BYTES: u64 = 256 << 10;
/// Only the volumes are writable in a node's pod, where `thermoctl` also runs.
const NODE_VOLUME: &str = "/data/root";
/// The share of the file system that must stay free. The kubelet does not see anonymous files, and would evict other pods.
const RESERVE_VARIABLE: &str = "THERMOCLINE_SCRATCH_RESERVE_PERCENT";

#[derive(Clone, PartialEq, Message)]
struct Block {
    #[prost(message, repeated, tag = "1")]
    records: Vec<TieredRecord>,
}

#[derive(Clone)]
struct BlockRef {
    offset: u64,
    object: ObjectRef,
    last_key: Bytes,
}

pub(crate) struct ScratchFile {
    file: Arc<File>,
    blocks: Vec<BlockRef>,
}

impl ScratchFile {
    pub(crate) async fn write(mut batches: Batches) -> Result<Self> {
        let mut scratch = Self { file: Arc::new(blocking(create).await?), blocks: Vec::new() };
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = batches.try_next().await? {
            for record in batch {
                bytes += chunk::weight(&record);
                records.push(record);
                if bytes >= BLOCK_BYTES {
                    scratch.append(std::mem::take(&mut records)).await?;
                    bytes = 0;
                }
            }
        }
        scratch.append(records).await?;
        Ok(scratch)
    }

    async fn append(&mut self, records: Vec<TieredRecord>) -> Result<()> {
        let Some(last_key) = records.last().map(|record| Bytes::copy_from_slice(&record.key)) else { return Ok(()) };
        let offset = self.blocks.last().map_or(0, |block| block.offset + block.object.size);
        let file = Arc::clone(&self.file);
        let write = move || {
            let Sealed { reference, bytes } = seal(&Block { records });
            if let Some(percent) = std::env::var_os(RESERVE_VARIABLE) {
                let device = rustix::fs::fstatvfs(&*file)?;
                let free = device.f_bavail.saturating_mul(device.f_frsize).saturating_sub(reference.size);
                check_reserve(&percent.to_string_lossy(), free, device.f_blocks.saturating_mul(device.f_frsize))?;
            }
            file.write_all_at(&bytes, offset).map(|()| reference)
        };
        let object = blocking(write).await?;
        self.blocks.push(BlockRef { offset, object, last_key });
        Ok(())
    }

    pub(crate) fn read(&self, range: Range<Bytes>) -> Batches {
        let blocks = ranges::covering(&self.blocks, &range, |block| block.last_key.clone()).to_vec();
        let file = Arc::clone(&self.file);
        let batches = stream::iter(blocks).then(move |block| {
            let file = Arc::clone(&file);
            blocking(move || read_block(&file, block))
        });
        merge::within(batches.boxed(), range)
    }
}

fn create() -> io::Result<File> {
    tempfile::tempfile().or_else(|error| match std::env::var_os("TMPDIR") {
        Some(_) => Err(error),
        None => tempfile::tempfile_in(NODE_VOLUME).map_err(|_| error),
    })
}

fn check_reserve(percent: &str, free_bytes: u64, total_bytes: u64) -> io::Result<()> {
    let Ok(reserve @ 0..=99) = percent.parse::<u64>() else {
        let problem = format!("{RESERVE_VARIABLE} is {percent:?}, and must be a number from 0 to 99");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
    };
    if free_bytes >= total_bytes / 100 * reserve {
        return Ok(());
    }
    let problem = format!(
        "under {reserve} % of its file system would stay free; for the operator, set the Helm value scratch.volume"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, problem))
}

fn read_block(file: &File, block: BlockRef) -> io::Result<Vec<TieredRecord>> {
    let mut bytes = vec![0_u8; block.object.size as usize];
    file.read_exact_at(&mut bytes, block.offset)?;
    let sealed = Sealed { reference: block.object, bytes: bytes.into() };
    Ok(unseal::<Block>(&sealed).map_err(io::Error::other)?.records)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    spawn_blocking(work).await?.map_err(Error::Scratch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_into_the_reserve_is_refused_with_advice() {
        check_reserve("15", 150, 1000).unwrap();
        check_reserve("0", 0, 1000).unwrap();
        assert!(check_reserve("15", 149, 1000).unwrap_err().to_string().contains("scratch.volume"));
        for invalid in ["", "100", "-1", "15%"] {
            assert_eq!(check_reserve(invalid, 1000, 1000).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
    }
}
