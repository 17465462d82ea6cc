//! Ships a cluster's changes. Cuts are taken independently of the uploads, so the times within an outage of the repository can be
//! restored afterwards: the cuts wait here, and the changes on the nodes.

use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use prost::Message;
use thermocline_proto::v1::{ClusterDescription, Cut, Positions};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::catalog::cut_of;
use super::segment::{MAX_SKEW_MS, Point, Segment, has_reached, log_path};
use super::windows::{Log, Window, milliseconds, timestamp};
use super::writer::Writer;
use crate::cluster::{Cluster, ensure_restored};
use crate::error::{Error, Result, unless_damaged};
use crate::repository::Repository;

const CUT_INTERVAL: Duration = Duration::from_secs(3);
/// How long the nodes keep changes for a shipper that has gone.
const RETAIN_FOR: Duration = Duration::from_hours(1);
const RELIST_INTERVAL: Duration = Duration::from_mins(10);
const POLL: Duration = Duration::from_millis(250);
const QUEUE_CUTS: usize = 1200;
const QUEUE_BYTES: u32 = 4 << 20;

/// The continuous backup of one schedule.
#[doc(hidden)]
pub struct Shipper {
    schedule: String,
    consumer: String,
    state: Mutex<State>,
}

/// What a [`Shipper`] has stored, and what it needs.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ShipperStatus {
    /// Oldest first. `None` until the repository has been read.
    pub windows: Option<Vec<Window>>,
    /// Later times cannot be restored without a new backup of the schedule.
    pub needs_base: bool,
    /// The last cut before the latest gap.
    pub gap_after: Option<Timestamp>,
    /// It is continuing a chain that has a base.
    pub is_shipping: bool,
}

#[derive(Default)]
struct State {
    log: Option<Log>,
    /// Counts the reported changes of the schedule's backups.
    revision: u64,
    /// The revision that the bases in `log` reflect.
    listed: Option<u64>,
    /// An earlier backup is no base for further changes.
    bases_from: u64,
    /// The last stored cut, once this run has read beyond it without a gap.
    shipped: Option<Positions>,
    gap_after: Option<u64>,
}

impl Shipper {
    /// Takes the name of the schedule.
    #[must_use]
    pub fn new(schedule: String) -> Self {
        Self { consumer: format!("continuous-{schedule}"), schedule, state: Mutex::default() }
    }

    /// Reports that a backup of the schedule was completed or deleted.
    pub fn backups_changed(&self) {
        self.state.lock().revision += 1;
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> ShipperStatus {
        let state = self.state.lock();
        let lacks_base = state.log.as_ref().is_some_and(|log| log.bases.range(state.bases_from..).next().is_none());
        ShipperStatus {
            windows: state.log.as_ref().map(Log::windows),
            needs_base: lacks_base && state.listed == Some(state.revision),
            gap_after: state.gap_after.map(timestamp),
            is_shipping: state.shipped.is_some() && !lacks_base,
        }
    }

    /// Continues the log in the repository until it is dropped.
    ///
    /// # Errors
    /// If the cluster or the repository fails for too long.
    pub async fn run(
        &self,
        cluster: &Cluster,
        repository: &Repository,
        clock: fn() -> Timestamp,
    ) -> Result<Infallible> {
        let description = cluster.describe().await?;
        // A base is requested only once it will have a cut, and the changes after that will be kept.
        cluster.retain_changes(&description, &self.consumer, None, RETAIN_FOR).await?;
        cluster.take_cut(&description).await?;
        let log = log_path(&description.cluster_id, &self.schedule);
        let run = Run { shipper: self, cluster, repository, description, log, clock };
        let writer = Box::pin(run.resume()).await?;
        tokio::select! {
            failed = Box::pin(run.retain()) => failed,
            failed = Box::pin(run.track_bases()) => failed,
            failed = Box::pin(run.ship(writer)) => failed,
        }
    }

    /// Lets the nodes drop the changes that they keep for it.
    ///
    /// # Errors
    /// If the cluster is unavailable.
    pub async fn release(&self, cluster: &Cluster) -> Result<()> {
        let description = cluster.describe().await?;
        cluster.retain_changes(&description, &self.consumer, None, Duration::ZERO).await
    }
}

struct Run<'a> {
    shipper: &'a Shipper,
    cluster: &'a Cluster,
    repository: &'a Repository,
    description: ClusterDescription,
    log: String,
    clock: fn() -> Timestamp,
}

impl<'a> Run<'a> {
    fn state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.shipper.state.lock())
    }

    /// Reads the log's outline, and returns the writer of its last chain.
    async fn resume(&self) -> Result<Option<Writer<'a>>> {
        let mut last = self.repository.last_segments(&self.log).await?;
        let (cluster_id, schedule) = (self.description.cluster_id.clone(), self.shipper.schedule.clone());
        let ends = last.iter().map(|segment| segment.at).collect();
        self.list_bases(Log { cluster_id, schedule, ends, ..Log::default() }).await?;
        let Some(head) = last.pop() else { return Ok(None) };
        let read = self.repository.read_at::<Segment>(head.path(&self.log), head.object.clone()).await;
        let Some(segment) = unless_damaged(read)? else {
            self.end_chain(head.at.time);
            return Ok(None);
        };
        Ok(Some(Writer::new(self.repository, self.log.clone(), head.at, segment.through)))
    }

    /// `outline` is used if the state has none yet.
    async fn list_bases(&self, outline: Log) -> Result<()> {
        let revision = self.state(|state| state.revision);
        let listed = Log::of(self.repository.list().await?.backups).remove(&self.log).unwrap_or_default();
        self.state(|state| {
            state.log.get_or_insert(outline).bases = listed.bases;
            state.listed = Some(revision);
        });
        Ok(())
    }

    async fn track_bases(&self) -> Result<Infallible> {
        loop {
            let since = Instant::now();
            while since.elapsed() < RELIST_INTERVAL && self.state(|state| state.listed == Some(state.revision)) {
                sleep(POLL).await;
            }
            self.list_bases(Log::default()).await?;
        }
    }

    async fn retain(&self) -> Result<Infallible> {
        loop {
            sleep(CUT_INTERVAL).await;
            let shipped = self.state(|state| state.shipped.clone());
            self.cluster
                .retain_changes(&self.description, &self.shipper.consumer, shipped.as_ref(), RETAIN_FOR)
                .await?;
        }
    }

    async fn ship(&self, mut resumed: Option<Writer<'a>>) -> Result<Infallible> {
        loop {
            let mut writer = match resumed.take() {
                Some(writer) => writer,
                None => self.start_chain().await?,
            };
            self.state(|state| state.bases_from = writer.head.chain);
            let room = Semaphore::new(QUEUE_BYTES as usize);
            let (sender, receiver) = mpsc::channel(QUEUE_CUTS);
            tokio::select! {
                ended = Box::pin(self.take_cuts(&room, sender)) => ended?,
                ended = Box::pin(self.store_cuts(&mut writer, receiver)) => ended?,
            }
            // The cancelled cut may have been in a retry.
            self.cluster.monitor.update(|progress| progress.obstacle = None);
            if let Some(end) = writer.flush().await? {
                self.state(|state| state.log.get_or_insert_default().advance(end));
            }
            self.end_chain(writer.head.time);
        }
    }

    /// Waits for a base.
    async fn start_chain(&self) -> Result<Writer<'a>> {
        loop {
            let newest = self.state(|state| {
                state.log.as_ref()?.bases.range(state.bases_from..).next_back().map(|(_, name)| name.clone())
            });
            if let Some(name) = newest {
                let (time, positions) = cut_of(&self.repository.manifest(&name).await?)?;
                let head = Point { chain: time, run: time, time };
                return Ok(Writer::new(self.repository, self.log.clone(), head, positions));
            }
            sleep(POLL).await;
        }
    }

    fn end_chain(&self, time: u64) {
        self.state(|state| {
            (state.bases_from, state.shipped) = (time + 1, None);
            // Nothing is lost if the log is empty, and the backup is from before the schedule became continuous.
            state.gap_after = state.log.as_ref().and_then(|log| log.ends.last()).map(|end| end.time);
        });
    }

    async fn take_cuts<'r>(&self, room: &'r Semaphore, queue: mpsc::Sender<(Cut, SemaphorePermit<'r>)>) -> Result<()> {
        let mut known = self.cluster.describe().await?;
        loop {
            let started = Instant::now();
            let cut = self.cut_between_restores(&mut known).await?;
            // Times never decrease in a chain, so one from the future would spoil all later cuts.
            if cut.time_ms.abs_diff(milliseconds((self.clock)())) > MAX_SKEW_MS {
                let problem = format!("the cluster's time {} is over a minute off this host's", timestamp(cut.time_ms));
                let status = Box::new(Status::failed_precondition(problem));
                return Err(Error::Cluster { attempt: "date a cut", status });
            }
            let bytes = u32::try_from(cut.encoded_len()).unwrap_or(u32::MAX).min(QUEUE_BYTES);
            let Ok(permit) = room.acquire_many(bytes).await else { return Ok(()) };
            if queue.send((cut, permit)).await.is_err() {
                return Ok(());
            }
            sleep(CUT_INTERVAL.saturating_sub(started.elapsed()).max(CUT_INTERVAL / 3)).await;
        }
    }

    /// A cut during a restore would have its deletes without its loads. `known` is a description from before the call.
    async fn cut_between_restores(&self, known: &mut ClusterDescription) -> Result<Cut> {
        loop {
            while let Err(error) = ensure_restored(known) {
                self.cluster.monitor.update(|progress| progress.obstacle = Some(error.to_string()));
                sleep(CUT_INTERVAL).await;
                *known = self.cluster.describe().await?;
                self.cluster.monitor.update(|progress| progress.obstacle = None);
            }
            let cut = self.cluster.take_cut(&self.description).await?;
            let before = std::mem::replace(known, self.cluster.describe().await?);
            if before.fencing_token == known.fencing_token {
                return Ok(cut);
            }
        }
    }

    /// Returns at a gap.
    async fn store_cuts(
        &self,
        writer: &mut Writer<'a>,
        mut queue: mpsc::Receiver<(Cut, SemaphorePermit<'_>)>,
    ) -> Result<()> {
        while let Some((cut, _permit)) = queue.recv().await {
            let (mut cursor, through) = (writer.positions.clone(), cut.positions.clone().unwrap_or_default());
            if !has_reached(&through, &cursor) {
                tracing::warn!(schedule = %self.shipper.schedule, "the cluster has lost changes that were shipped");
                return Ok(());
            }
            let mut draft = writer.begin(&cut);
            while !has_reached(&cursor, &through) {
                let response = self.cluster.read_changes(&self.description, &cursor, Some(&through)).await?;
                if !response.gaps.is_empty() {
                    return Ok(());
                }
                writer.append(&mut draft, response.changes).await?;
                match response.cursor {
                    _ if response.caught_up => break,
                    Some(next) if next != cursor => cursor = next,
                    _ => sleep(POLL).await,
                }
            }
            let stored = writer.commit(draft, cut).await?;
            self.state(|state| {
                state.shipped = Some(writer.positions.clone());
                for end in stored {
                    state.log.get_or_insert_default().advance(end);
                }
            });
        }
        Ok(())
    }
}
