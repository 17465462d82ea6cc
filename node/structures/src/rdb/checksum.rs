//! The CRC-64 of a file whose header is chosen after its body is written.

use std::io::{self, Write};

use crc::{CRC_64_REDIS, Crc, Digest, Table};

pub(super) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The polynomial x^8. The bits are reflected, so the highest one is the coefficient of x^0.
const ONE_BYTE: u64 = 1 << (63 - 8);

/// Computes the checksum of the bytes that pass through it.
pub(super) struct Checksummed<W> {
    pub output: W,
    digest: Digest<'static, u64, Table<16>>,
    length: u64,
}

impl<W> Checksummed<W> {
    pub(super) fn new(output: W) -> Self {
        Self { output, digest: CHECKSUM.digest(), length: 0 }
    }

    /// The checksum of `header` and the bytes so far. The CRC is linear, so each of these multiplies the header's share by x^8.
    pub(super) fn checksum_after(&self, header: &[u8]) -> u64 {
        let (mut share, mut power) = (CHECKSUM.checksum(header), ONE_BYTE);
        for bit in 0..u64::BITS {
            if self.length >> bit & 1 == 1 {
                share = multiply(share, power);
            }
            power = multiply(power, power);
        }
        share ^ self.digest.clone().finalize()
    }
}

impl<W: Write> Write for Checksummed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write_all(bytes)?;
        self.digest.update(bytes);
        self.length += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Multiplies two polynomials modulo that of the CRC.
fn multiply(left: u64, mut right: u64) -> u64 {
    let mut product = 0;
    for bit in (0..u64::BITS).rev() {
        if left >> bit & 1 == 1 {
            product ^= right;
        }
        right = (right >> 1) ^ if right & 1 == 1 { CRC_64_REDIS.poly.reverse_bits() } else { 0 };
    }
    product
}
