//! Finds the bad blocks of an SST file.

use std::path::Path;

use rustix::io::Errno;

use super::direct_file::DirectFile;
use super::table_format::{self, BlockKind, Checksums, DataBlock, Extent, FOOTER_BYTES, Footer, Properties};
use crate::error::{EngineError, IoContext, Result};

/// Data blocks are read in pieces of this size.
const READ_BYTES: usize = 1 << 20;
/// A block is bad if it fails this often in a row.
const ATTEMPTS: usize = 3;

/// A block whose checksum does not match, or that its device cannot read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BadBlock {
    pub(super) kind: BlockKind,
    pub(super) extent: Extent,
    /// What was read instead. Empty after an I/O error.
    pub(super) bytes: Vec<u8>,
}

/// What is known of a file. A bad footer, metaindex, properties or index block hides the blocks that depend on it.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) checksums: Option<Checksums>,
    pub(super) properties: Option<Properties>,
    pub(super) data: Vec<DataBlock>,
    pub(super) bad: Vec<BadBlock>,
}

/// Verifies a file that should have `bytes`. `pace` is that of [`Engine::scrub_file`](crate::Engine::scrub_file).
pub(super) fn verify(path: &Path, bytes: u64, pace: &mut dyn FnMut(u64) -> bool) -> Result<Findings> {
    let file = DirectFile::open(path).on("open", path)?;
    let footer = Extent { offset: bytes.saturating_sub(FOOTER_BYTES as u64), length: FOOTER_BYTES };
    let mut verifier = Verifier { path, file, footer, pace, findings: Findings::default() };
    verifier.run()?;
    Ok(verifier.findings)
}

struct Verifier<'a> {
    path: &'a Path,
    file: DirectFile,
    footer: Extent,
    pace: &'a mut dyn FnMut(u64) -> bool,
    findings: Findings,
}

impl Verifier<'_> {
    fn run(&mut self) -> Result<()> {
        let (path, at) = (self.path, self.footer);
        let unknown = |what| EngineError::Invalid(format!("the {what} of {} has an unknown format", path.display()));
        let footer = self.block(BlockKind::Footer, at, |bytes| Footer::decode(at.offset, bytes).is_some())?;
        let Some(Footer { checksums, metaindex }) = footer.and_then(|bytes| Footer::decode(at.offset, &bytes)) else {
            return Ok(());
        };
        self.findings.checksums = Some(checksums);
        let Some(metaindex) = self.checked(checksums, BlockKind::Metaindex, metaindex)? else { return Ok(()) };
        let (mut index, mut filter_index) = (None, None);
        for (kind, extent) in table_format::meta_blocks(&metaindex).ok_or_else(|| unknown("metaindex"))? {
            match (kind, self.checked(checksums, kind, extent)?) {
                (BlockKind::Index, block) => index = block,
                (BlockKind::FilterIndex, block) => filter_index = block,
                (BlockKind::Properties, Some(block)) => {
                    self.findings.properties = Some(Properties::decode(&block).ok_or_else(|| unknown("properties"))?);
                }
                _ => {}
            }
        }
        let Some(properties) = self.findings.properties.clone() else { return Ok(()) };
        let listed = |block: &[u8]| table_format::data_blocks(block, &properties).ok_or_else(|| unknown("index"));
        if let Some(filter_index) = filter_index {
            self.check_all(checksums, BlockKind::FilterPartition, &listed(&filter_index)?, |_| Ok(()))?;
        }
        let Some(index) = index else { return Ok(()) };
        let mut data = listed(&index)?;
        if properties.index_is_partitioned {
            let partitions = std::mem::take(&mut data);
            self.check_all(checksums, BlockKind::Index, &partitions, |block| {
                listed(block).map(|more| data.extend(more))
            })?;
        }
        self.check_all(checksums, BlockKind::Data, &data, |_| Ok(()))?;
        self.findings.data = data;
        Ok(())
    }

    /// Verifies ascending blocks in large reads, and visits the intact ones.
    fn check_all(
        &mut self,
        checksums: Checksums,
        kind: BlockKind,
        blocks: &[DataBlock],
        mut visit: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let at = self.footer;
        let (mut piece_offset, mut piece_end, mut piece) = (0, 0, Vec::new());
        for DataBlock { extent, .. } in blocks {
            if extent.end() > piece_end {
                let length = READ_BYTES.min(at.offset.saturating_sub(extent.offset) as usize).max(extent.length);
                (piece_offset, piece_end) = (extent.offset, extent.offset + length as u64);
                // After an error, the blocks of the piece are read one by one.
                piece = self.read(Extent { offset: extent.offset, length })?.unwrap_or_default();
            }
            let start = extent.offset.checked_sub(piece_offset).map(|start| start as usize);
            let block = start.and_then(|start| piece.get(start..start + extent.length));
            if let Some(block) = block.filter(|block| checksums.is_intact(extent.offset, block)) {
                visit(block)?;
            } else if let Some(block) = self.checked(checksums, kind, *extent)? {
                visit(&block)?;
            }
        }
        Ok(())
    }

    fn checked(&mut self, checksums: Checksums, kind: BlockKind, extent: Extent) -> Result<Option<Vec<u8>>> {
        self.block(kind, extent, |bytes| checksums.is_intact(extent.offset, bytes))
    }

    /// Returns a block if it is intact, and records it otherwise.
    fn block(&mut self, kind: BlockKind, extent: Extent, is_intact: impl Fn(&[u8]) -> bool) -> Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        for _ in 0..ATTEMPTS {
            match self.read(extent)? {
                Ok(read) if is_intact(&read) => return Ok(Some(read)),
                Ok(read) => bytes = read,
                // A bad sector. If the footer cannot be read either, the device has failed, and the block may be intact.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) && kind != BlockKind::Footer => {
                    self.read(self.footer)?.on("read", self.path)?;
                }
                Err(error) => return Err(error).on("read", self.path),
            }
        }
        self.findings.bad.push(BadBlock { kind, extent, bytes });
        Ok(None)
    }

    /// The outer error is a cancellation.
    fn read(&mut self, extent: Extent) -> Result<std::io::Result<Vec<u8>>> {
        if !(self.pace)(extent.length as u64) {
            return Err(EngineError::Cancelled);
        }
        Ok(self.file.read(extent.offset, extent.length))
    }
}
