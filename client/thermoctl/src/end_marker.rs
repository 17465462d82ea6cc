//! Detects truncated output of `kubectl exec`, which exits with 0 if its connection closes early.
//!
//! The plugin passes a random marker as the first argument. After its output, `thermoctl` in the pod writes the marker
//! and one byte with its exit code. It exits only when its input closes, so that the connection stays open until the
//! plugin has read everything.

use std::ffi::OsString;
use std::io::{self, Read, Write};

use crate::ExitCode;

pub const FLAG: &str = "--end-marker=";

/// Removes the flag from a command line, and returns its marker.
pub fn take(arguments: &mut Vec<OsString>) -> Option<String> {
    let marker = arguments.get(1)?.to_str()?.strip_prefix(FLAG)?.to_owned();
    arguments.remove(1);
    Some(marker)
}

/// Writes the marker and the exit code, and waits until the input closes.
pub fn send(marker: &str, code: ExitCode) -> io::Result<()> {
    io::stdout().write_all(&[marker.as_bytes(), &[code as u8]].concat())?;
    io::stdout().flush()?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

/// Copies the bytes before the marker, and returns the exit code after it, or `None` if `input` ends first.
pub fn copy_until(marker: &str, mut input: impl Read, mut output: impl Write) -> io::Result<Option<u8>> {
    let (mut chunk, mut pending) = (vec![0; 64 << 10], Vec::new());
    loop {
        let length = input.read(&mut chunk)?;
        pending.extend_from_slice(&chunk[..length]);
        let code = pending.split_last().and_then(|(code, rest)| rest.ends_with(marker.as_bytes()).then_some(*code));
        let held = if length == 0 { 0 } else { marker.len() + 1 };
        output.write_all(pending.drain(..pending.len().saturating_sub(held)).as_slice())?;
        if code.is_some() || length == 0 {
            return output.flush().map(|()| code);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_is_found_wherever_reads_split_it() {
        let stream = b"records<end>\x06";
        for split in 1..stream.len() {
            let ((first, second), mut output) = (stream.split_at(split), Vec::new());
            assert_eq!(copy_until("<end>", first.chain(second), &mut output).unwrap(), Some(6));
            assert_eq!(output, b"records");
            assert_eq!(copy_until("<end>", first, io::sink()).unwrap(), None);
        }
    }
}
