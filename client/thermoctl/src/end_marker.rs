//! Detects truncated output of `kubectl exec`, which exits with 0 if its connection closes early.
//!
//! The plugin passes a random marker as the first argument. `thermoctl` in the pod writes it after its output, and exits only when
//! its input closes, so that the connection stays open until the plugin has read everything.

use std::ffi::OsString;
use std::io::{self, Read, Write};

pub const FLAG: &str = "--end-marker=";

/// Removes the flag from a command line, and returns its marker.
pub fn take(arguments: &mut Vec<OsString>) -> Option<String> {
    let marker = arguments.get(1)?.to_str()?.strip_prefix(FLAG)?.to_owned();
    arguments.remove(1);
    Some(marker)
}

/// Writes the marker, and waits until the input closes.
pub fn send(marker: &str) -> io::Result<()> {
    io::stdout().write_all(marker.as_bytes())?;
    io::stdout().flush()?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

/// Copies the bytes before the marker, and returns whether it has arrived. It does not wait for the end of `input`.
pub fn copy_until(marker: &str, mut input: impl Read, mut output: impl Write) -> io::Result<bool> {
    let (mut chunk, mut pending) = (vec![0; 64 << 10], Vec::new());
    loop {
        let length = input.read(&mut chunk)?;
        pending.extend_from_slice(&chunk[..length]);
        let is_complete = pending.ends_with(marker.as_bytes());
        let held = if length == 0 { 0 } else { marker.len() };
        output.write_all(pending.drain(..pending.len().saturating_sub(held)).as_slice())?;
        if is_complete || length == 0 {
            return output.flush().map(|()| is_complete);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_is_found_wherever_reads_split_it() {
        let stream = b"records<end>";
        for split in 1..stream.len() {
            let ((first, second), mut output) = (stream.split_at(split), Vec::new());
            assert!(copy_until("<end>", first.chain(second), &mut output).unwrap());
            assert_eq!(output, b"records");
            assert!(!copy_until("<end>", first, io::sink()).unwrap());
        }
    }
}
