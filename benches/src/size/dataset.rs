//! The records, each computed from its number, and their checksum.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufWriter, Write};

use bytes::Bytes;

const KEY_BYTES: usize = 24;
pub const RECORD_BYTES: usize = KEY_BYTES + 100;
const WORDS: usize = RECORD_BYTES.div_ceil(8);
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Random keys and values in the base64 alphabet.
#[derive(Debug, Clone, Copy)]
pub struct Dataset {
    pub records: u64,
    pub seed: u64,
}

/// Independent of the records' order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checksum {
    records: u64,
    sum: u64,
}

impl Checksum {
    pub fn include(&mut self, key: &[u8], value: &[u8]) {
        let mut hasher = DefaultHasher::new();
        (key, value).hash(&mut hasher);
        *self = Self { records: self.records + 1, sum: self.sum.wrapping_add(hasher.finish()) };
    }
}

impl Dataset {
    /// A key and its value.
    pub fn record(self, number: u64) -> (Bytes, Bytes) {
        let mut value = Bytes::copy_from_slice(&self.text(number).as_flattened()[..RECORD_BYTES]);
        (value.split_to(KEY_BYTES), value)
    }

    /// Streams all records as JSON Lines.
    pub fn write(self, output: impl Write) -> io::Result<Checksum> {
        let (mut output, mut checksum) = (BufWriter::with_capacity(64 << 10, output), Checksum::default());
        for number in 0..self.records {
            let text = self.text(number);
            let (key, value) = text.as_flattened()[..RECORD_BYTES].split_at(KEY_BYTES);
            checksum.include(key, value);
            let line: [&[u8]; 5] = [b"{\"key\":\"", key, b"\",\"value\":\"", value, b"\"}\n"];
            line.into_iter().try_for_each(|part| output.write_all(part))?;
        }
        output.flush()?;
        Ok(checksum)
    }

    fn text(self, number: u64) -> [[u8; 8]; WORDS] {
        let first = split_mix(self.seed).wrapping_add(number * WORDS as u64);
        std::array::from_fn(|word| {
            split_mix(first.wrapping_add(word as u64)).to_le_bytes().map(|byte| ALPHABET[usize::from(byte % 64)])
        })
    }
}

/// SplitMix64 at a position. The generator shares the cores with the import, so it must cost little.
const fn split_mix(position: u64) -> u64 {
    let bits = position.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_checksum_ignores_the_order_and_notices_a_wrong_value() {
        let dataset = Dataset { records: 1000, seed: 1 };
        let written = dataset.write(io::sink()).unwrap();
        let checksum_of = |records: &BTreeMap<Bytes, Bytes>| {
            let mut checksum = Checksum::default();
            records.iter().for_each(|(key, value)| checksum.include(key, value));
            checksum
        };
        let mut sorted: BTreeMap<_, _> = (0..dataset.records).map(|number| dataset.record(number)).collect();
        assert_eq!(checksum_of(&sorted), written);
        sorted.insert(dataset.record(0).0, dataset.record(1).1);
        assert_ne!(checksum_of(&sorted), written);
    }
}
