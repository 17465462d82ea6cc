//! Detects that `kubectl exec` lost its connection, after which it exits with 0.
//!
//! The plugin passes a random marker as the first argument. After its output, `thermoctl` in the pod writes the marker
//! and one byte with its exit code.

use std::ffi::OsString;
use std::io::{self, Read, Write};

use crate::ExitCode;

const FLAG: &str = "--end-marker=";
const AWAIT_EOF: &str = ",await-eof";

pub struct EndMarker {
    pub text: String,
    /// The command exits only when its input closes. An earlier exit can truncate output that the plugin has not read.
    pub awaits_eof: bool,
}

impl EndMarker {
    pub fn flag(&self) -> String {
        format!("{FLAG}{}{}", self.text, if self.awaits_eof { AWAIT_EOF } else { "" })
    }

    /// Removes the flag from a command line.
    pub fn take(arguments: &mut Vec<OsString>) -> Option<Self> {
        let value = arguments.get(1)?.to_str()?.strip_prefix(FLAG)?;
        let text = value.strip_suffix(AWAIT_EOF);
        let marker = Self { text: text.unwrap_or(value).to_owned(), awaits_eof: text.is_some() };
        arguments.remove(1);
        Some(marker)
    }

    pub fn send(&self, code: ExitCode) -> io::Result<()> {
        io::stdout().write_all(&[self.text.as_bytes(), &[code as u8]].concat())?;
        io::stdout().flush()?;
        if self.awaits_eof {
            io::copy(&mut io::stdin(), &mut io::sink())?;
        }
        Ok(())
    }

    /// Copies the bytes before the marker, and returns the exit code after it, or `None` if `input` ends first.
    pub fn copy_until(&self, mut input: impl Read, mut output: impl Write) -> io::Result<Option<u8>> {
        let (marker, mut chunk, mut pending) = (self.text.as_bytes(), vec![0; 64 << 10], Vec::new());
        loop {
            let length = input.read(&mut chunk)?;
            pending.extend_from_slice(&chunk[..length]);
            let code = pending.split_last().and_then(|(code, rest)| rest.ends_with(marker).then_some(*code));
            // Only what may begin the marker is held back, so a slow command's lines appear at once.
            let held = match code {
                Some(_) => marker.len() + 1,
                None if length == 0 => 0,
                None => (0..=marker.len()).rfind(|end| pending.ends_with(&marker[..*end])).unwrap_or(0),
            };
            output.write_all(pending.drain(..pending.len() - held).as_slice())?;
            if code.is_some() || length == 0 {
                return output.flush().map(|()| code);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn marker() -> EndMarker {
        EndMarker { text: "<end>".to_owned(), awaits_eof: false }
    }

    #[test]
    fn the_marker_is_found_wherever_reads_split_it() {
        let stream = b"records<<end>\x06";
        for split in 1..stream.len() {
            let ((first, second), mut output) = (stream.split_at(split), Vec::new());
            assert_eq!(marker().copy_until(first.chain(second), &mut output).unwrap(), Some(6));
            assert_eq!(output, b"records<");
            assert_eq!(marker().copy_until(first, io::sink()).unwrap(), None);
        }
    }

    #[test]
    fn a_line_is_copied_before_the_next_read() {
        let (unreadable, mut output) = (std::fs::File::open("/").unwrap(), Vec::new());
        marker().copy_until(b"line\n".chain(unreadable), &mut output).unwrap_err();
        assert_eq!(output, b"line\n");
    }
}
