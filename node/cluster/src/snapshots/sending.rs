//! Sending a snapshot: it is exported as it is sent, no faster than allowed. Every few seconds the receiver is asked what it has,
//! and in the end told to install it. Where the stream breaks it goes on from what has arrived.

use std::time::Duration;

use thermocline_engine::{Effort, EngineError, Export, ExportPart};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::host::SendRates;
use thermocline_shard::machine::{ExportedData, Snapshot};
use thermocline_shard::raft::{SnapshotMeta, Vote, message};
use thermocline_shard::{NodeId, ReplicaId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::bandwidth::Sample;
use super::copies::{Copied, Copies, Counting};
use super::limit::{Account, Limit};
use super::window::{Lost, Window};
use crate::transport::{Lane, LineError, Lines};

/// A stream ends after so long, if its window is not full before.
const CONFIRM: Duration = Duration::from_secs(5);
/// A copy that is paused for longer is begun anew: its snapshot keeps the space of all that was overwritten on the node since.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// Parts between the export and the connection.
const AHEAD: usize = 4;
/// A receiver that does not answer for so long is given up; consensus begins anew then, with another snapshot. Longer than a node
/// takes to start again.
const AWAY: Duration = Duration::from_secs(60);
/// So is one that answers, but has nothing more after so many breaks of the stream.
const BREAKS: u32 = 5;
/// So often a receiver that has all files is asked to install them.
const INSTALLS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(500);
/// Nothing is sent for so long while it is paused or throttled, at most: then it is looked again.
const LOOK: Duration = Duration::from_millis(100);

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The shard cannot be read.
    #[error("cannot export the shard")]
    Export(#[from] EngineError),
    /// The thread that read it ended without a part.
    #[error("the export thread ended unexpectedly")]
    Thread(#[source] std::io::Error),
    /// What the receiver lost is no longer here.
    #[error("cannot resume the snapshot transfer")]
    Lost(#[from] Lost),
    /// It was paused for too long.
    #[error("the snapshot transfer was paused for more than {LONGEST_PAUSE:?}")]
    Paused,
    /// The receiver is not known.
    #[error("cannot resolve the snapshot's receiver")]
    Line(#[from] LineError),
    /// The receiver refuses it, or cannot be reached.
    #[error("cannot {attempt}")]
    Call {
        /// What was attempted.
        attempt: &'static str,
        /// What came instead of an answer.
        source: Box<Status>,
    },
    /// The answer is not understood.
    #[error("cannot decode the response to a snapshot")]
    Answer(#[source] std::io::Error),
}

/// How a receiver gets on.
#[derive(Debug, Default)]
struct Progress {
    /// Bytes that it had when it answered last.
    arrived: u64,
    /// So often the stream has broken since that became more.
    breaks: u32,
    /// Since when it does not answer.
    silent: Option<Instant>,
}

impl Progress {
    /// It answers that it has so much; whether it is sent the rest. Only now it is known what came through a stream that `broke`.
    const fn is_at(&mut self, arrived: u64, broke: bool) -> bool {
        self.silent = None;
        if arrived > self.arrived {
            self.breaks = 0;
        } else if broke {
            self.breaks += 1;
        }
        self.arrived = arrived;
        self.breaks < BREAKS
    }

    /// It does not answer; whether it is waited for.
    fn is_awaited(&mut self, now: Instant) -> bool {
        now - *self.silent.get_or_insert(now) < AWAY
    }
}

/// A snapshot on its way to a replica.
pub struct Sending<'a> {
    pub(crate) lines: &'a Lines,
    pub(crate) rates: &'a SendRates,
    pub(crate) limit: &'a Limit,
    /// Of this one alone: one that is slow on request holds up no other.
    pub(crate) own: Account,
    pub(crate) copies: &'a Copies,
    pub(crate) to: ReplicaId,
    pub(crate) node: NodeId,
}

fn call(attempt: &'static str) -> impl FnOnce(Status) -> SendError {
    move |status| SendError::Call { attempt, source: Box::new(status) }
}

/// The files of a snapshot as far as they are made and sent.
struct Outgoing<'a> {
    id: String,
    /// `None`: it has ended, or there is no data.
    export: Option<Box<Export>>,
    window: Window,
    counting: Counting<'a>,
    /// What the current stream has sent.
    stream: Sample,
}

impl Outgoing<'_> {
    /// Has the export make another part, if it has one.
    async fn export_part(&mut self, effort: Effort) -> Result<(), SendError> {
        let Some(mut export) = self.export.take() else { return Ok(()) };
        let next = move || effort.spend(move || export.next_part().map(|part| part.map(|part| (part, export))));
        let next = tokio::task::spawn_blocking(next).await.unwrap_or_else(|error| Err(error.into()));
        if let Some((part, export)) = next.map_err(SendError::Thread)?? {
            self.window.push(part);
            self.export = Some(export);
        }
        Ok(())
    }

    /// Nothing is exported for a while.
    fn rest(&mut self) {
        self.export.iter_mut().for_each(|export| export.rest());
    }

    /// Tells how far it is, with so many parts of the window on their way. It is not whole before the export has ended.
    fn count(&self, sent: usize) {
        let made = self.window.bytes();
        let unsent: u64 = self.window.parts().iter().skip(sent).map(|part| part.content.len() as u64).sum();
        let of = self.export.as_ref().map_or(made, |export| export.estimated_bytes().max(made + 1));
        self.counting.set(Copied { bytes: made - unsent, of });
    }
}

impl Sending<'_> {
    /// Sends all of it; the receiver's vote once it is installed.
    pub(crate) async fn send(&self, vote: Vote, meta: SnapshotMeta, snapshot: Snapshot) -> Result<Vote, SendError> {
        let mut request = message::install_request(&vote, &meta, &snapshot);
        let counting = self.copies.begin(self.to);
        // No two exports have the same bytes. A leader that was started again has another term.
        let id = format!("{}-{}-{}", vote.leader_id.term, snapshot.of.0, counting.number());
        let export = match snapshot.data {
            ExportedData::Stream(export) => Some(export),
            ExportedData::Nothing | ExportedData::Folder(_) | ExportedData::Staged(_) | ExportedData::Records(_) => {
                None
            }
        };
        let has_files = export.is_some();
        let mut outgoing = Outgoing { id, export, window: Window::default(), counting, stream: Sample::default() };
        let (mut failed, mut full_since) = (0, None);
        loop {
            if has_files {
                self.send_files(&mut outgoing).await?;
            }
            request.offer = Some(self.offer(&outgoing));
            match self.lines.peer_on(self.node, Lane::Bulk)?.install_snapshot(request.clone()).await {
                Ok(answer) => {
                    return message::known_install_response(&answer.into_inner()).map_err(SendError::Answer);
                }
                Err(status) => {
                    // What has arrived waits for room: begun anew, all of the shard would be sent again and again.
                    let waits_for_room = status.code() == Code::ResourceExhausted
                        && full_since.get_or_insert_with(Instant::now).elapsed() < LONGEST_PAUSE;
                    failed += u32::from(!waits_for_room);
                    if failed >= INSTALLS {
                        return Err(call("install the snapshot")(status));
                    }
                    tracing::debug!(replica = self.to.0, %status, "a snapshot was not installed; it is asked for again");
                    // Until it says what it has, it is not known to be there: of a damaged one it keeps nothing.
                    outgoing.counting.set(Copied { bytes: 0, of: outgoing.window.bytes() });
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    fn offer(&self, outgoing: &Outgoing<'_>) -> wire::SnapshotOffer {
        wire::SnapshotOffer { to: self.to.0, id: outgoing.id.clone(), files: outgoing.window.files() }
    }

    async fn send_files(&self, outgoing: &mut Outgoing<'_>) -> Result<(), SendError> {
        let (mut progress, mut broken, mut transfer) = (Progress::default(), None, Sample::default());
        loop {
            outgoing.rest();
            let offer = wire::OfferSnapshotRequest { offer: Some(self.offer(outgoing)) };
            let have = match self.lines.peer_on(self.node, Lane::Bulk)?.offer_snapshot(offer).await {
                Ok(answer) => answer.into_inner().have,
                Err(_) if progress.is_awaited(Instant::now()) => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
                Err(status) => return Err(call("offer the snapshot")(status)),
            };
            outgoing.window.confirm(&have)?;
            outgoing.count(0);
            if outgoing.export.is_none() && outgoing.window.parts().is_empty() {
                self.copies.bandwidths.record(self.node, transfer);
                return Ok(());
            }
            let goes_on = progress.is_at(have.iter().sum(), broken.is_some());
            if let Some(status) = broken.filter(|_| !goes_on) {
                return Err(call("send the snapshot")(status));
            }
            let (parts, receiver) = mpsc::channel(AHEAD);
            let mut client = self.lines.peer_on(self.node, Lane::Bulk)?;
            let opened = Instant::now();
            let (fed, answer) =
                tokio::join!(self.feed(outgoing, parts), client.send_snapshot(ReceiverStream::new(receiver)));
            fed?;
            broken = answer.err();
            let stream = std::mem::take(&mut outgoing.stream);
            if let Some(status) = &broken {
                tracing::debug!(replica = self.to.0, %status, "a snapshot broke off; it goes on from what has arrived");
                tokio::time::sleep(PAUSE).await;
            } else {
                transfer.add(stream, opened.elapsed());
            }
        }
    }

    /// Gives a stream what is not confirmed, and new parts until it is time to ask what has arrived.
    async fn feed(
        &self,
        outgoing: &mut Outgoing<'_>,
        stream: mpsc::Sender<wire::SnapshotPart>,
    ) -> Result<(), SendError> {
        let until = Instant::now() + CONFIRM;
        for sent in 0.. {
            if sent == outgoing.window.parts().len()
                && !outgoing.window.is_full(self.copies.window_bytes())
                && Instant::now() < until
            {
                outgoing.export_part(Effort::of_budget(self.rates.of(self.to).bytes_per_second)).await?;
            }
            let Some(ExportPart { file, offset, content }) = outgoing.window.parts().get(sent).cloned() else { break };
            self.pace(content.len(), outgoing).await?;
            let part = wire::SnapshotPart { to: self.to.0, id: outgoing.id.clone(), file, offset, content };
            if stream.send(part).await.is_err() {
                // The connection broke; the call says why.
                break;
            }
            outgoing.count(sent + 1);
        }
        Ok(())
    }

    /// Waits until so many bytes may be sent.
    async fn pace(&self, bytes: usize, outgoing: &mut Outgoing<'_>) -> Result<(), SendError> {
        let begun = Instant::now();
        while self.rates.of(self.to).paused {
            if begun.elapsed() > LONGEST_PAUSE {
                return Err(SendError::Paused);
            }
            outgoing.rest();
            outgoing.stream.pause();
            tokio::time::sleep(LOOK).await;
        }
        let rate = || self.rates.of(self.to).bytes_per_second;
        let at = rate();
        outgoing.stream.sent(bytes, at);
        let wait = self.limit.wait(bytes).max(self.own.wait(bytes, at));
        if wait > CONFIRM {
            outgoing.rest();
        }
        let until = Instant::now() + wait;
        while Instant::now() < until {
            // Somebody may have it go faster meanwhile.
            if rate() != at {
                self.own.settle();
                break;
            }
            tokio::time::sleep(LOOK.min(until - Instant::now())).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_that_starts_again_is_waited_for_and_one_that_stays_away_is_not() {
        let (gone, second) = (Instant::now(), Duration::from_secs(1));
        let mut progress = Progress::default();
        assert!((0..60).all(|tries| progress.is_awaited(gone + second * tries)));
        assert!(progress.is_at(100, true));
        assert!(progress.is_awaited(gone + AWAY), "it was there meanwhile");
        assert!(!progress.is_awaited(gone + AWAY * 2));
    }

    #[test]
    fn a_receiver_is_given_up_where_the_stream_breaks_again_and_again_and_brings_nothing() {
        let mut progress = Progress::default();
        assert!((1..=100).all(|arrived| progress.is_at(arrived, true)), "each brought something");
        assert!((0..100).all(|_| progress.is_at(100, false)), "none broke");
        assert_eq!((0..100).take_while(|_| progress.is_at(100, true)).count(), BREAKS as usize - 1);
    }
}
