//! A bounded queue of bytes in temporary files. It takes the replication stream as fast as the source sends it, because a source
//! drops a replica whose output buffer grows.

use std::{fs::File, io, os::unix::fs::FileExt, sync::Arc};

use tokio::sync::{mpsc, watch};

/// Disk space is freed one segment at a time.
const SEGMENTS: usize = 64;
const READ_BYTES: u64 = 256 << 10;

/// A queue that takes at most `limit` bytes of disk.
pub(super) fn backlog(limit: u64) -> (Writer, Reader) {
    let segment_bytes = (limit / SEGMENTS as u64).max(1);
    // The reader holds one more.
    let (sender, receiver) = mpsc::channel(SEGMENTS - 1);
    let (written, available) = watch::channel(0);
    (
        Writer { segments: sender, segment: None, segment_bytes, written },
        Reader { segments: receiver, segment: None, segment_bytes, written: available, read: 0 },
    )
}

pub(super) struct Writer {
    segments: mpsc::Sender<Arc<File>>,
    segment: Option<Arc<File>>,
    segment_bytes: u64,
    written: watch::Sender<u64>,
}

impl Writer {
    pub(super) fn written(&self) -> u64 {
        *self.written.borrow()
    }

    pub(super) fn is_full(&self) -> bool {
        self.segment.is_none() && self.segments.capacity() == 0
    }

    /// Waits for room, appends a start of `input`, and returns its length. A cancelled call appends nothing.
    pub(super) async fn append(&mut self, input: &[u8]) -> io::Result<usize> {
        let segment = match self.segment.take() {
            Some(segment) => segment,
            None => {
                let segment = Arc::new(tempfile::tempfile()?);
                self.segments.send(Arc::clone(&segment)).await.or(Err(io::ErrorKind::BrokenPipe))?;
                segment
            }
        };
        let at = self.written() % self.segment_bytes;
        let length = (self.segment_bytes - at).min(input.len() as u64);
        segment.write_all_at(&input[..length as usize], at)?;
        self.segment = (at + length < self.segment_bytes).then_some(segment);
        self.written.send_modify(|written| *written += length);
        Ok(length as usize)
    }
}

pub(super) struct Reader {
    segments: mpsc::Receiver<Arc<File>>,
    segment: Option<Arc<File>>,
    segment_bytes: u64,
    written: watch::Receiver<u64>,
    read: u64,
}

impl Reader {
    pub(super) fn written(&self) -> u64 {
        *self.written.borrow()
    }

    /// The next bytes. `None` if the queue is empty.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let at = self.read % self.segment_bytes;
        let length = (self.written() - self.read).min(self.segment_bytes - at).min(READ_BYTES);
        if length == 0 {
            return Ok(None);
        }
        let segment = self.segment.take().or_else(|| self.segments.try_recv().ok());
        let (segment, mut bytes) = (segment.ok_or(io::ErrorKind::UnexpectedEof)?, vec![0; length as usize]);
        segment.read_exact_at(&mut bytes, at)?;
        self.segment = (at + length < self.segment_bytes).then_some(segment);
        self.read += length;
        Ok(Some(bytes))
    }

    /// Waits for bytes. `false` if the queue is empty and its writer is gone.
    pub(super) async fn wait(&mut self) -> bool {
        let read = self.read;
        self.written.wait_for(|written| *written > read).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_full_backlog_takes_more_once_it_is_read() {
        let (mut writer, mut reader) = backlog(640);
        let (stream, mut output): (Vec<u8>, _) = ((0..=255).cycle().take(3000).collect(), Vec::new());
        let mut input = &stream[..];
        while !input.is_empty() {
            match tokio::task::unconstrained(writer.append(&input[..input.len().min(7)])).now_or_never() {
                Some(length) => input = &input[length.unwrap()..],
                None => {
                    assert!(writer.is_full());
                    assert_eq!(writer.written() - output.len() as u64, 630);
                    output.extend(reader.read().unwrap().unwrap());
                }
            }
        }
        drop(writer);
        while reader.wait().await {
            output.extend(reader.read().unwrap().unwrap());
        }
        assert_eq!(output, stream);
    }
}
