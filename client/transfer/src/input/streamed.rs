//! Input that a person can interrupt: a read of a terminal or a quiet pipe waits for as long as it likes, and so does the
//! opening of a named pipe that nobody writes to.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read},
    path::PathBuf,
    sync::mpsc::{Receiver, RecvTimeoutError, sync_channel},
    time::{Duration, Instant},
};

use crate::interrupt::Interrupt;

const CHUNK_BYTES: usize = 256 * 1024;
/// How often it looks whether it was interrupted.
const GLANCE: Duration = Duration::from_millis(50);

/// Reads on a thread of its own, which nobody waits for.
pub struct StreamedInput {
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// The chunks that were read ahead, and their size.
    queue: VecDeque<io::Result<Vec<u8>>>,
    queued_bytes: usize,
    interrupt: Interrupt,
    chunk: Vec<u8>,
    given: usize,
}

impl StreamedInput {
    /// Of standard input; fails when `interrupt` is asked while it waits.
    #[must_use]
    pub fn stdin(interrupt: Interrupt) -> Self {
        Self::of(|| Ok(io::stdin()), interrupt)
    }

    /// Of a pipe or device that has a path; fails when `interrupt` is asked while it waits.
    #[must_use]
    pub fn file(path: PathBuf, interrupt: Interrupt) -> Self {
        Self::of(move || File::open(path), interrupt)
    }

    fn of<R: Read>(open: impl FnOnce() -> io::Result<R> + Send + 'static, interrupt: Interrupt) -> Self {
        let (sender, chunks) = sync_channel(16);
        std::thread::spawn(move || {
            let mut source = match open() {
                Ok(source) => source,
                Err(error) => {
                    // Where nobody reads any more, nobody asks why.
                    let _ = sender.send(Err(error));
                    return;
                }
            };
            let mut chunk = vec![0; CHUNK_BYTES];
            loop {
                let read = source.read(&mut chunk);
                let over = !matches!(read, Ok(1..));
                let sent = sender.send(read.map(|length| chunk[..length].to_vec()));
                // Nobody reads any more, or there is nothing more to read.
                if sent.is_err() || over {
                    return;
                }
            }
        });
        Self { chunks, queue: VecDeque::new(), queued_bytes: 0, interrupt, chunk: Vec::new(), given: 0 }
    }

    /// The bytes that were read ahead.
    pub const fn ahead(&self) -> usize {
        self.queued_bytes
    }

    /// Waits for `bytes` ahead or for the end of the input. Returns `false` after `patience`, or if it is interrupted.
    pub fn read_ahead(&mut self, bytes: usize, patience: Duration) -> bool {
        let start = Instant::now();
        while self.queued_bytes < bytes {
            if self.interrupt.asked() || start.elapsed() >= patience {
                return false;
            }
            match self.chunks.recv_timeout(GLANCE) {
                Ok(chunk) => {
                    self.queued_bytes += chunk.as_ref().map_or(0, Vec::len);
                    self.queue.push_back(chunk);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        true
    }

    fn next_chunk(&mut self) -> Result<io::Result<Vec<u8>>, RecvTimeoutError> {
        let Some(chunk) = self.queue.pop_front() else { return self.chunks.recv_timeout(GLANCE) };
        self.queued_bytes -= chunk.as_ref().map_or(0, Vec::len);
        Ok(chunk)
    }
}

impl Read for StreamedInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.given == self.chunk.len() {
            match self.next_chunk() {
                Ok(Ok(chunk)) if chunk.is_empty() => return Ok(0),
                Ok(chunk) => (self.chunk, self.given) = (chunk?, 0),
                Err(RecvTimeoutError::Timeout) if self.interrupt.asked() => {
                    return Err(io::Error::other("interrupted"));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(0),
            }
        }
        let length = buffer.len().min(self.chunk.len() - self.given);
        buffer[..length].copy_from_slice(&self.chunk[self.given..self.given + length]);
        self.given += length;
        Ok(length)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_is_read_to_its_end() {
        let (_ask, interrupt) = Interrupt::asked_by();
        let bytes: Vec<u8> = (0..CHUNK_BYTES + 10).map(|place| place as u8).collect();
        let (mut read, source) = (Vec::new(), io::Cursor::new(bytes.clone()));
        StreamedInput::of(|| Ok(source), interrupt).read_to_end(&mut read).unwrap();
        assert!(read == bytes);
    }

    #[test]
    fn reading_ahead_notices_a_stall_and_keeps_the_bytes() {
        let (reader, mut writer) = io::pipe().unwrap();
        let mut stream = StreamedInput::of(|| Ok(reader), Interrupt::never());
        io::Write::write_all(&mut writer, b"abc").unwrap();
        assert!(stream.read_ahead(3, Duration::MAX) && !stream.read_ahead(4, GLANCE));
        drop(writer);
        assert!(stream.read_ahead(4, Duration::MAX), "the end is no stall");
        assert_eq!(io::read_to_string(stream).unwrap(), "abc");
    }

    #[test]
    fn a_read_that_waits_is_interrupted() {
        struct Quiet;
        impl Read for Quiet {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                loop {
                    std::thread::park();
                }
            }
        }
        let (ask, interrupt) = Interrupt::asked_by();
        let (said, heard) = std::sync::mpsc::channel();
        std::thread::spawn(move || said.send(StreamedInput::of(|| Ok(Quiet), interrupt).read(&mut [0])));
        assert!(heard.recv_timeout(Duration::from_millis(200)).is_err(), "it waits");
        ask.send_replace(true);
        assert!(heard.recv_timeout(Duration::from_secs(20)).unwrap().is_err());
    }
}
