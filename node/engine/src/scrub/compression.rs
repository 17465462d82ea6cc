//! Decompresses the index block of an SST file. Pure.

use std::io::Read;

use super::table_format::{take, varint};

/// The content of a block whose trailer has this compression type. `None` if the type is unknown or the block malformed.
pub(super) fn decompress(compression: u8, mut block: &[u8]) -> Option<Vec<u8>> {
    const SNAPPY: u8 = 1;
    const LZ4: u8 = 4;
    const LZ4_HC: u8 = 5;
    const ZSTD: u8 = 7;
    if compression == 0 {
        return Some(block.to_vec());
    }
    let length = u32::try_from(varint(&mut block)?).ok()? as usize;
    let content = match compression {
        SNAPPY => snappy(block)?,
        LZ4 | LZ4_HC => lz4_flex::block::decompress(block, length).ok()?,
        ZSTD => {
            let mut content = Vec::new();
            ruzstd::decoding::StreamingDecoder::new(block).ok()?.read_to_end(&mut content).ok()?;
            content
        }
        _ => return None,
    };
    (content.len() == length).then_some(content)
}

/// The elements of Snappy's raw format: literals, and copies of earlier output.
fn snappy(mut input: &[u8]) -> Option<Vec<u8>> {
    let little_endian = |input: &mut &[u8], bytes| {
        Some(take(input, bytes)?.iter().rev().fold(0, |value: usize, byte| value << 8 | usize::from(*byte)))
    };
    let mut output = Vec::new();
    while let Some(tag) = little_endian(&mut input, 1) {
        let (length, distance) = match (tag & 3, tag >> 2) {
            (0, length) => {
                let length = if length < 60 { length } else { little_endian(&mut input, length - 59)? };
                output.extend_from_slice(take(&mut input, length + 1)?);
                continue;
            }
            (1, bits) => ((bits & 7) + 4, (bits >> 3) << 8 | little_endian(&mut input, 1)?),
            (2, length) => (length + 1, little_endian(&mut input, 2)?),
            (_, length) => (length + 1, little_endian(&mut input, 4)?),
        };
        let from = output.len().checked_sub(distance)?;
        // A copy may overlap its own output.
        for index in from..from + length {
            output.push(*output.get(index)?);
        }
    }
    Some(output)
}
