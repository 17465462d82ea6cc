//! Trace files: one read per line, given as its key.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

const MAX_LINE_BYTES: usize = 4096;
/// File extensions, and the programs that decompress them.
const DECOMPRESSORS: [(&str, &str); 3] = [("xz", "xz"), ("gz", "gzip"), ("zst", "zstd")];

#[derive(Debug, PartialEq, Eq)]
pub struct Trace {
    /// The record of each read. Records are numbered in the order of their first reads.
    pub reads: Vec<u32>,
    pub records: u64,
}

impl Trace {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        decode(path, |input| Self::parse(input))
            .and_then(Self::checked)
            .with_context(|| format!("read the trace {}", path.display()))
    }

    pub fn halves(&self) -> (&[u32], &[u32]) {
        self.reads.split_at(self.reads.len() / 2)
    }

    fn checked(self) -> anyhow::Result<Self> {
        ensure!(!self.reads.is_empty(), "it has no reads; expected one key per line");
        ensure!(self.records < self.reads.len() as u64, "no line occurs twice; keep only the column of the keys");
        Ok(self)
    }

    fn parse(input: impl Read) -> anyhow::Result<Self> {
        let (mut input, mut line) = (BufReader::new(input), Vec::new());
        let (mut records, mut reads) = (HashMap::new(), Vec::new());
        for number in 1u64.. {
            line.clear();
            if input.by_ref().take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line)? == 0 {
                break;
            }
            if let Some(key) = key_of(&line).with_context(|| format!("line {number}"))? {
                let next = u32::try_from(records.len()).context("it has too many distinct keys")?;
                reads.push(*records.entry(key.to_owned()).or_insert(next));
            }
        }
        Ok(Self { reads, records: records.len() as u64 })
    }
}

/// Parses a file, and decompresses it if its extension says so. The parser may stop before the end.
pub fn decode<T>(path: &Path, parse: impl FnOnce(&mut dyn Read) -> anyhow::Result<T>) -> anyhow::Result<T> {
    // Each job reads the file again, which a pipe does not allow.
    ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let (mut file, extension) = (File::open(path)?, path.extension().unwrap_or_default());
    let Some((_, program)) = DECOMPRESSORS.into_iter().find(|(known, _)| extension == *known) else {
        return parse(&mut file);
    };
    let mut command = Command::new(program);
    command.arg("-dc").env_remove("LD_PRELOAD").stdin(file).stdout(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("start `{program}` to decompress it"))?;
    let parsed = child.stdout.take().context("open the decompressor's output").and_then(|mut output| {
        let parsed = parse(&mut output)?;
        // A closed pipe would make the decompressor fail.
        std::io::copy(&mut output, &mut std::io::sink())?;
        Ok(parsed)
    });
    let (status, parsed) = (child.wait()?, parsed?);
    ensure!(status.success(), "`{program}` cannot decompress it ({status})");
    Ok(parsed)
}

/// `None` for a blank line or a comment.
fn key_of(line: &[u8]) -> anyhow::Result<Option<&str>> {
    ensure!(line.len() <= MAX_LINE_BYTES, "longer than {MAX_LINE_BYTES} bytes; expected one key per line");
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
    let key = text.context("not text; a compressed trace must end in .xz, .gz or .zst")?.trim();
    if key.is_empty() || key.starts_with('#') {
        return Ok(None);
    }
    ensure!(!key.contains([' ', '\t', ',']), "several fields in {key:?}; keep only the column of the keys");
    Ok(Some(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_numbered_by_their_first_reads() {
        let trace = Trace::parse(&b"# a comment\n70\r\nuser:1\n\n70"[..]).unwrap();
        assert_eq!(trace, Trace { reads: vec![0, 1, 0], records: 2 });
    }

    #[test]
    fn an_error_names_the_file_and_the_fault() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content, fault) in [
            ("empty", &b"\n"[..], "no reads"),
            ("columns", b"1\n2,get\n", "line 2: several fields"),
            ("timestamps", b"1;key\n2;key\n", "no line occurs twice"),
            ("binary", b"\0\0\0\x01", "line 1: not text"),
            ("long", &[b'1'; 5000], "line 1: longer than"),
            ("plain.gz", b"1\n", "decompress it"),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, content).unwrap();
            let error = format!("{:#}", Trace::read(&path).unwrap_err());
            assert!(error.contains(name) && error.contains(fault), "{error}");
        }
        assert!(format!("{:#}", Trace::read(directory.path()).unwrap_err()).contains("not a regular file"));
    }
}
