//! The replica's side of `PSYNC`: the handshake, the snapshot, and a task that spools the stream and reconnects.

use std::{
    convert::Infallible,
    fs::File,
    io::{self, Seek, Write},
    sync::Arc,
    time::Duration,
};

use redis::cmd;
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    super::server::{Server, Socket},
    backlog::{self, backlog},
    error::{Error, Result},
    monitor::Monitor,
    protocol::{Command, Decoder, Framing, Resync, accepted},
};
use crate::{interrupt::Interrupt, tally::Tally};

/// The default of `repl-timeout`. A primary sends a heartbeat every ten seconds.
const SILENCE: Duration = Duration::from_secs(60);
const ACK_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 256 << 10;
const MAX_LINE_BYTES: u64 = 4096;
/// Valkey 9 sends the TTLs of hash fields only to a replica that announces its RDB format.
const VALKEY_VERSION: &str = "9.1.0";

type Stream = BufReader<Socket>;

/// A connection on which the source has begun a full resynchronization.
pub(super) struct Offer {
    stream: Stream,
    id: String,
    offset: u64,
}

#[derive(Clone)]
pub(super) struct Link {
    pub source: Arc<Server>,
    /// Bounds a connect, and the retries after an interrupt.
    pub timeout: Duration,
    pub spool_limit: u64,
    pub interrupt: Interrupt,
    pub tally: Tally,
    pub monitor: Monitor,
}

impl Link {
    /// Asks for a snapshot, once.
    pub(super) async fn request_snapshot(&self) -> Result<Offer> {
        match self.handshake("?", "-1").await? {
            (stream, Resync::Full { id, offset }) => Ok(Offer { stream, id, offset }),
            (_, Resync::Partial { .. }) => Err(Error::Protocol("reply to PSYNC")),
        }
    }

    /// Receives a snapshot into a temporary file, and starts to spool the writes after it.
    pub(super) async fn synchronize(&self, mut offer: Option<Offer>) -> Result<(File, Feed)> {
        let mut outage = Outage::default();
        loop {
            match self.download(offer.take()).await {
                Ok((snapshot, offer)) => return Ok((snapshot, self.start_feed(offer))),
                Err(error) => outage.pause(self, error).await?,
            }
        }
    }

    async fn handshake(&self, id: &str, next_offset: &str) -> Result<(Stream, Resync)> {
        let socket = timeout(self.timeout, Box::pin(self.source.open())).await.map_err(io::Error::from);
        let mut stream = BufReader::with_capacity(BUFFER_BYTES, socket.flatten().map_err(Error::Link)?);
        if let Some(login) = self.source.login() {
            accepted(&call(&mut stream, &login).await?)?;
        }
        accepted(&call(&mut stream, cmd("REPLCONF").arg(("capa", "eof", "capa", "psync2"))).await?)?;
        // Redis does not know this option.
        call(&mut stream, cmd("REPLCONF").arg(("version", VALKEY_VERSION))).await?;
        let resync = Resync::parse(&call(&mut stream, cmd("PSYNC").arg((id, next_offset))).await?)?;
        Ok((stream, resync))
    }

    async fn download(&self, offer: Option<Offer>) -> Result<(File, Offer)> {
        self.monitor.restart(0);
        let mut offer = match offer {
            Some(offer) => offer,
            None => self.request_snapshot().await?,
        };
        let mut framing = Framing::parse(&read_line(&mut offer.stream).await?)?;
        let (mut file, mut length) = (tempfile::tempfile().map_err(Error::Spool)?, 0);
        let trailer = loop {
            if let Some(trailer) = framing.trailer() {
                break trailer;
            }
            let part = framing.take(fill(&mut offer.stream).await?);
            file.write_all(part).map_err(Error::Spool)?;
            let bytes = part.len();
            offer.stream.consume(bytes);
            length += bytes as u64;
            self.monitor.update(|status| status.snapshot_bytes = length);
        };
        file.set_len(length - trailer).and_then(|()| file.rewind()).map_err(Error::Spool)?;
        Ok((file, offer))
    }

    fn start_feed(&self, Offer { stream, id, offset }: Offer) -> Feed {
        self.monitor.restart(offset);
        let ((writer, reader), (supersede, superseded)) = (backlog(self.spool_limit), Interrupt::asked_by());
        // Nothing is applied before the snapshot is loaded.
        let ((acknowledge, applied), (rename, id)) = (watch::channel(0), watch::channel(id));
        let mut pump =
            Pump { link: self.clone(), backlog: writer, start: offset, id: rename, applied, was_full: false };
        let task = tokio::spawn(async move {
            let offer = Box::pin(pump.run(stream)).await?;
            // Before the backlog closes, so that its reader knows why.
            supersede.send_replace(true);
            Ok(offer)
        });
        let (decoder, monitor) = (Decoder::new(offset), self.monitor.clone());
        Feed { decoder, superseded, backlog: reader, start: offset, id, acknowledge, monitor, task }
    }
}

/// Paces the attempts to reach the source. They go on until an interrupt.
#[derive(Default)]
struct Outage {
    pause: Duration,
    cause: String,
    give_up: Option<Instant>,
}

impl Outage {
    async fn pause(&mut self, link: &Link, error: Error) -> Result<()> {
        if !matches!(error, Error::Link(_)) {
            return Err(error);
        }
        self.pause = (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        if link.interrupt.asked() {
            if Instant::now() >= *self.give_up.get_or_insert_with(|| Instant::now() + link.timeout) {
                return Err(error);
            }
            self.pause = self.pause.min(ACK_INTERVAL);
        }
        if self.cause != error.to_string() {
            self.cause = error.to_string();
            link.tally.warn(&format!("{error}; reconnecting"));
        }
        sleep(self.pause).await;
        Ok(())
    }
}

/// Moves the stream from the source to the backlog.
struct Pump {
    link: Link,
    backlog: backlog::Writer,
    /// The replication offset of the backlog's first byte.
    start: u64,
    id: watch::Sender<String>,
    applied: watch::Receiver<u64>,
    was_full: bool,
}

impl Pump {
    /// Runs until the source can no longer continue the stream.
    async fn run(&mut self, mut stream: Stream) -> Result<Offer> {
        loop {
            let ((input, output), applied) = (tokio::io::split(stream), self.applied.clone());
            self.link.monitor.update(|status| status.is_linked = true);
            let Err(mut error) = tokio::select! {
                ended = self.spool(BufReader::with_capacity(BUFFER_BYTES, input)) => ended,
                ended = acknowledge(output, applied) => ended,
            };
            self.link.monitor.update(|status| status.is_linked = false);
            let (id, next_offset) = (self.id.borrow().clone(), (self.start + self.backlog.written() + 1).to_string());
            let mut outage = Outage::default();
            stream = loop {
                outage.pause(&self.link, error).await?;
                match self.link.handshake(&id, &next_offset).await {
                    Ok((stream, Resync::Full { id, offset })) => return Ok(Offer { stream, id, offset }),
                    Ok((stream, Resync::Partial { id: renamed })) => {
                        self.id.send_replace(renamed.unwrap_or(id));
                        break stream;
                    }
                    Err(failure) => error = failure,
                }
            };
        }
    }

    async fn spool(&mut self, mut input: impl AsyncBufRead + Unpin) -> Result<Infallible> {
        loop {
            let bytes = fill(&mut input).await?;
            if self.backlog.is_full() && !std::mem::replace(&mut self.was_full, true) {
                self.link
                    .tally
                    .warn("the lag has reached --spool-limit; the source now buffers its writes, or drops the link");
            }
            let length = self.backlog.append(bytes).await.map_err(Error::Spool)?;
            input.consume(length);
            self.link.monitor.received(self.start + self.backlog.written());
        }
    }
}

/// Reports every applied offset, which also answers `REPLCONF GETACK`. `WAIT` on the source thus waits for the cluster.
async fn acknowledge(mut output: impl AsyncWrite + Unpin, mut applied: watch::Receiver<u64>) -> Result<Infallible> {
    loop {
        let offset = *applied.borrow_and_update();
        send(&mut output, cmd("REPLCONF").arg(("ACK", offset))).await?;
        if let Ok(Err(_)) = timeout(ACK_INTERVAL, applied.changed()).await {
            // The feed is gone, and has aborted this task.
            return std::future::pending().await;
        }
    }
}

/// The writes that follow one snapshot.
pub(super) struct Feed {
    pub decoder: Decoder,
    /// Asked once the source has begun another snapshot.
    pub superseded: Interrupt,
    backlog: backlog::Reader,
    start: u64,
    id: watch::Receiver<String>,
    acknowledge: watch::Sender<u64>,
    monitor: Monitor,
    task: JoinHandle<Result<Offer>>,
}

impl Feed {
    pub(super) fn has_id(&self, id: &str) -> bool {
        *self.id.borrow() == id
    }

    pub(super) fn received(&self) -> u64 {
        self.start + self.backlog.written()
    }

    pub(super) fn check_current(&self) -> Result<()> {
        const REASON: &str =
            "the source cannot continue its stream, as after a restart or beyond its repl-backlog-size";
        if self.superseded.asked() { Err(Error::Resync(REASON)) } else { Ok(()) }
    }

    /// The next transaction, if it has arrived.
    pub(super) fn next_transaction(&mut self) -> Result<Option<Vec<Command>>> {
        loop {
            if let Some(commands) = self.decoder.next_transaction()? {
                return Ok(Some(commands));
            }
            let Some(bytes) = self.backlog.read().map_err(Error::Spool)? else { return Ok(None) };
            self.decoder.extend(&bytes);
        }
    }

    /// Reports that every transaction so far is applied.
    pub(super) fn acknowledge(&self) {
        let offset = self.decoder.offset();
        self.monitor.applied(offset);
        self.acknowledge.send_if_modified(|applied| std::mem::replace(applied, offset) != offset);
    }

    /// Waits for more of the stream, for at most `limit`. Fails if none will come.
    pub(super) async fn wait(&mut self, limit: Duration) -> Result<()> {
        if timeout(limit, self.backlog.wait()).await.unwrap_or(true) {
            return Ok(());
        }
        self.check_current()?;
        (&mut self.task).await?.map(drop)
    }

    /// Ends the feed, and returns the snapshot that has superseded it.
    pub(super) async fn close(mut self) -> Option<Offer> {
        if !self.superseded.asked() {
            self.task.abort();
        }
        (&mut self.task).await.ok()?.ok()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn call(stream: &mut Stream, command: &redis::Cmd) -> Result<String> {
    send(stream, command).await?;
    read_line(stream).await
}

async fn send(output: &mut (impl AsyncWrite + Unpin), command: &redis::Cmd) -> Result<()> {
    output.write_all(&command.get_packed_command()).await.map_err(Error::Link)?;
    output.flush().await.map_err(Error::Link)
}

/// Skips the newlines that a source sends while it prepares a snapshot.
async fn read_line(stream: &mut Stream) -> Result<String> {
    loop {
        let mut line = Vec::new();
        let read = timeout(SILENCE, (&mut *stream).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)).await;
        if read.map_err(|_| silent())?.map_err(Error::Link)? == 0 {
            return Err(closed());
        }
        if line != b"\n" {
            return Ok(String::from_utf8_lossy(line.strip_suffix(b"\r\n").ok_or_else(closed)?).into_owned());
        }
    }
}

/// Waits for at least one byte.
async fn fill(input: &mut (impl AsyncBufRead + Unpin)) -> Result<&[u8]> {
    let bytes = timeout(SILENCE, input.fill_buf()).await.map_err(|_| silent())?.map_err(Error::Link)?;
    if bytes.is_empty() { Err(closed()) } else { Ok(bytes) }
}

fn silent() -> Error {
    Error::Link(io::Error::new(io::ErrorKind::TimedOut, "the source has been silent for a minute"))
}

fn closed() -> Error {
    Error::Link(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"))
}
