//! A blockchain's storage accesses, as CSV whose first columns are `block,op,key`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;

use crate::Write;

const MAX_BLOCK_TEXT: usize = 32 << 20;
const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// One line.
#[derive(Debug)]
pub struct Access {
    /// The key, as in the file.
    pub key: String,
    /// Whether it is a put or a delete.
    pub is_write: bool,
    value: Option<Bytes>,
    block: u64,
}

/// Reads one block at a time.
#[derive(Debug)]
pub struct Reader<R> {
    input: BufReader<R>,
    delimiter: char,
    columns: usize,
    has_values: bool,
    line: u64,
    block_text: usize,
    pending: Option<Access>,
}

/// Opens a file, and decompresses it if its name ends in `.xz`.
pub fn open(path: &Path) -> Result<Box<dyn Read>> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    if path.extension().is_some_and(|extension| extension == "xz") {
        return Ok(Box::new(lzma_rust2::XzReader::new_mem_limit(BufReader::new(file), true, XZ_MEMORY_KIB)));
    }
    Ok(Box::new(file))
}

/// For each block, the last write of each key.
pub fn writes(input: impl Read) -> Result<impl Iterator<Item = Result<Vec<Write>>>> {
    let mut reader = Reader::new(input)?;
    ensure!(reader.has_values, "the header must start with block,op,key,value");
    Ok(std::iter::from_fn(move || reader.next_block().transpose()).map(|block| block.map(last_writes)))
}

fn last_writes(accesses: Vec<Access>) -> Vec<Write> {
    let writes = accesses.into_iter().filter(|access| access.is_write);
    let last: BTreeMap<_, _> = writes.map(|access| (access.key, access.value)).collect();
    last.into_iter().map(|(key, value)| Write { key, value }).collect()
}

impl<R: Read> Reader<R> {
    /// Checks the header.
    pub fn new(input: R) -> Result<Self> {
        let mut reader = Self {
            input: BufReader::new(input),
            delimiter: ',',
            columns: 0,
            has_values: false,
            line: 0,
            block_text: 0,
            pending: None,
        };
        let header = reader.next_line().context("read the header")?.unwrap_or_default().to_lowercase();
        reader.delimiter = header.chars().find(|character| DELIMITERS.contains(character)).unwrap_or(',');
        let names = split(&header, reader.delimiter);
        reader.columns = names.len();
        ensure!(names.starts_with(&["block", "op", "key"]), "the header must start with block,op,key");
        reader.has_values = names.get(3) == Some(&"value");
        Ok(reader)
    }

    /// The accesses of the next block, or `None` at the end.
    pub fn next_block(&mut self) -> Result<Option<Vec<Access>>> {
        let mut accesses: Vec<Access> = self.pending.take().into_iter().collect();
        self.block_text = 0;
        while let Some(access) = self.next_access().with_context(|| format!("line {}", self.line))? {
            let current = accesses.first().map_or(access.block, |first| first.block);
            ensure!(access.block >= current, "line {}: the blocks must be in ascending order", self.line);
            if access.block > current {
                self.pending = Some(access);
                break;
            }
            accesses.push(access);
        }
        Ok((!accesses.is_empty()).then_some(accesses))
    }

    fn next_access(&mut self) -> Result<Option<Access>> {
        let Some(line) = self.next_line()? else { return Ok(None) };
        let mut fields = split(&line, self.delimiter).into_iter();
        ensure!(fields.len() <= self.columns, "more fields than the header has; none may contain {:?}", self.delimiter);
        let (Some(block), Some(op @ ("get" | "put" | "del")), Some(key)) =
            (fields.next(), fields.next(), fields.next())
        else {
            bail!("expected a block, get, put or del, and a key");
        };
        ensure!(!key.is_empty() && !key.contains('"'), "a key must not be empty, or contain a quote or the delimiter");
        let block = block.parse::<u64>().with_context(|| format!("{block:?} is not a number"))?;
        let value = if op == "put" && self.has_values {
            Some(fields.next().and_then(from_hex).context("expected a value in pairs of hexadecimal digits")?)
        } else {
            None
        };
        Ok(Some(Access { key: key.to_owned(), is_write: op != "get", value, block }))
    }

    /// Skips blank lines.
    fn next_line(&mut self) -> Result<Option<String>> {
        loop {
            let mut line = String::new();
            self.line += 1;
            self.block_text += self.input.by_ref().take(MAX_BLOCK_TEXT as u64).read_line(&mut line)?;
            ensure!(self.block_text < MAX_BLOCK_TEXT, "a block must have under {} MiB of text", MAX_BLOCK_TEXT >> 20);
            match line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
                "" if line.is_empty() => return Ok(None),
                text if text.split(DELIMITERS).all(|field| field.trim().is_empty()) => {}
                text if text.contains('\r') => bail!("lines must end in LF or CRLF"),
                text => return Ok(Some(text.to_owned())),
            }
        }
    }
}

/// The fields of a line, without padding and enclosing quotes.
fn split(line: &str, delimiter: char) -> Vec<&str> {
    let fields = line.split(delimiter).map(str::trim);
    fields.map(|field| field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(field)).collect()
}

fn from_hex(text: &str) -> Option<Bytes> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let pairs = text.strip_prefix("0x").unwrap_or(text).as_bytes().chunks(2);
    pairs.map(|pair| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok()).collect()
}
