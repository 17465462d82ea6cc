//! A blockchain's storage accesses, as CSV whose first columns are `block,op,key`.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use anyhow::{Context, bail, ensure};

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
    let mut lines = BufReader::new(input).lines();
    let header = lines.next().transpose()?.unwrap_or_default();
    ensure!(header.split(',').take(3).eq(["block", "op", "key"]), "the header must start with block,op,key");
    let (mut blocks, mut current, mut seen) = (Vec::<Block>::new(), None, HashSet::new());
    for (index, line) in lines.enumerate() {
        let (number, is_write, key) = parse_access(&line?).with_context(|| format!("line {}", index + 2))?;
        if current.replace(number) != Some(number) {
            if blocks.len() == count {
                break;
            }
            blocks.push(Block { reads: Vec::new(), writes: vec![HEAD] });
            seen.clear();
        }
        if let Some(block) = blocks.last_mut() {
            let record = key % records;
            block.reads.extend(seen.insert(record).then_some(record));
            block.writes.extend(is_write.then_some(record));
        }
    }
    ensure!(blocks.len() == count, "it has {} of the {count} blocks that --seconds and --rounds need", blocks.len());
    Ok(blocks)
}

/// The block's number, whether the access is a write, and its key.
fn parse_access(line: &str) -> anyhow::Result<(u64, bool, u64)> {
    let mut fields = line.split(',');
    let (Some(block), Some(op @ ("get" | "put")), Some(key)) = (fields.next(), fields.next(), fields.next()) else {
        bail!("expected a block, get or put, and a key");
    };
    let number = |field: &str| field.parse::<u64>().with_context(|| format!("{field:?} is not a number"));
    Ok((number(block)?, op == "put", number(key)?))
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
