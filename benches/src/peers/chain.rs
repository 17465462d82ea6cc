//! A blockchain's storage accesses, as CSV whose first columns are `block,op,key`.

use std::collections::HashSet;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, ensure};
use thermocline_chain::trace::{Access, Reader};

use crate::tiers::trace::decode;

/// The record of the chain's head, which every block writes.
const HEAD: u64 = u64::MAX;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// Each record that the block reads or writes, once.
    pub reads: Vec<u64>,
    pub writes: Vec<u64>,
}

/// Reads the first `count` blocks, and maps their keys onto so many `records`.
pub fn read(path: &Path, count: usize, records: u64) -> anyhow::Result<Vec<Block>> {
    decode(path, |input| parse(input, count, records)).with_context(|| format!("read the blocks of {}", path.display()))
}

fn parse(input: impl Read, count: usize, records: u64) -> anyhow::Result<Vec<Block>> {
    let (mut reader, mut blocks) = (Reader::new(input)?, Vec::new());
    while blocks.len() < count {
        let Some(accesses) = reader.next_block()? else { break };
        let (mut block, mut seen) = (Block { reads: Vec::new(), writes: vec![HEAD] }, HashSet::new());
        for Access { key, is_write, .. } in accesses {
            let record = key.parse::<u64>().with_context(|| format!("the key {key:?} is not a number"))? % records;
            block.reads.extend(seen.insert(record).then_some(record));
            block.writes.extend(is_write.then_some(record));
        }
        blocks.push(block);
    }
    ensure!(blocks.len() == count, "it has {} of the {count} blocks that --seconds and --rounds need", blocks.len());
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_reads_each_of_its_records_once() {
        let text = "block,op,key,bytes\n7,get,1,32\n7,put,11,32\n7,put,2,32\n9,get,1,32\n12,get,3,32\n";
        let expected =
            [Block { reads: vec![1, 2], writes: vec![HEAD, 1, 2] }, Block { reads: vec![1], writes: vec![HEAD] }];
        assert_eq!(parse(text.as_bytes(), 2, 10).unwrap(), expected);
    }

    #[test]
    fn an_error_names_the_fault() {
        for (text, fault) in [
            ("7,get,1\n", "the header"),
            ("block,op,key\n7,delete,1\n", "line 2: expected a block"),
            ("block,op,key\n7,get,a\n", "is not a number"),
            ("block,op,key\n7,get,1\n", "1 of the 2 blocks"),
        ] {
            let error = format!("{:#}", parse(text.as_bytes(), 2, 10).unwrap_err());
            assert!(error.contains(fault), "{error}");
        }
    }
}
