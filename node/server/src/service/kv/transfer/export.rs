//! The response stream of an export: backpressure, its memory, and the lifetime of its snapshot.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use prost::Message;
use thermocline_kv::range::{TYPED_PAGE_BYTES, TypedPage, TypedPages};
use thermocline_kv::visibility::Archive;
use thermocline_proto::v1;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::admission::AdmissionPool;
use crate::byte_bound::HeldBytes;
use crate::service::status;

/// A snapshot keeps deleted data on disk. After this time, only a collection that is being read keeps it open.
const SNAPSHOT_LIFETIME: Duration = Duration::from_secs(120);
/// A client that takes no response for this long loses its stream.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The memory of an open export: one page that is read, and one in transit.
const OPEN_EXPORT_BYTES: usize = 2 * TYPED_PAGE_BYTES;

pub(in crate::service::kv) type Responses = BoxStream<'static, Result<v1::ExportResponse, Status>>;

/// A response, and its memory until the connection takes it.
type Counted = Result<(v1::ExportResponse, HeldBytes), Status>;

/// An export that counts among the node's open scans.
pub(in crate::service::kv) struct Exporter {
    scans: AdmissionPool,
    stop: CancellationToken,
    slot: HeldBytes,
}

impl Exporter {
    pub(super) fn admit(scans: AdmissionPool, stop: CancellationToken) -> Result<Self, Status> {
        let slot = scans.open_stream(OPEN_EXPORT_BYTES).map_err(|error| status::of_admission(&error))?;
        Ok(Self { scans, stop, slot })
    }

    /// Streams the pages of a local snapshot. `end` is the `next_key` after the last one. `failed` makes the client's error.
    pub(in crate::service::kv) fn stream(
        self,
        pages: TypedPages,
        archive: Archive,
        end: Bytes,
        failed: impl FnOnce(Status) -> Status + Send + 'static,
    ) -> Responses {
        self.spawn(move |sink| async move { sink.send_pages(pages, &archive, end).await.map_err(failed) })
    }

    /// Relays the stream of another node. `connection` is held as long as the stream.
    pub(in crate::service::kv) fn relay(
        self,
        mut responses: Streaming<v1::ExportResponse>,
        connection: impl Send + 'static,
    ) -> Responses {
        self.spawn(move |sink| async move {
            let _connection = connection;
            while let Some(response) = responses.message().await.map_err(|status| relayed(&status))? {
                sink.send(response).await?;
            }
            Ok(())
        })
    }

    /// A task produces the responses, because a stream that is not polled could not release its snapshot.
    fn spawn<F>(self, produce: impl FnOnce(Sink) -> F) -> Responses
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (Self { scans, stop, slot }, (sender, receiver)) = (self, mpsc::channel::<Counted>(1));
        let producing = Box::pin(produce(Sink { scans, sender: sender.clone() }));
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            let _slot = slot;
            if let Err(status) = producing.await {
                // This fails only if the client is gone.
                let _ = sender.send(Err(status)).await;
            }
        }));
        ReceiverStream::new(receiver).map(|next| next.map(|(response, _held)| response)).boxed()
    }
}

/// A status with a source is a broken connection, after which the client should resume.
fn relayed(status: &Status) -> Status {
    let code = if std::error::Error::source(status).is_some() { tonic::Code::Unavailable } else { status.code() };
    Status::new(code, status.message())
}

struct Sink {
    scans: AdmissionPool,
    sender: mpsc::Sender<Counted>,
}

impl Sink {
    async fn send_pages(&self, mut pages: TypedPages, archive: &Archive, end: Bytes) -> Result<(), Status> {
        let started = Instant::now();
        loop {
            let page;
            (page, pages) = pages.next().await?;
            self.send_page(page, archive).await?;
            let next_key = match pages.next_key() {
                _ if pages.is_inside_collection() => continue,
                Some(_) if started.elapsed() < SNAPSHOT_LIFETIME => continue,
                Some(key) => Bytes::copy_from_slice(key),
                None => end,
            };
            drop(pages);
            return self.send(v1::ExportResponse { records: Vec::new(), next_key: Some(next_key) }).await;
        }
    }

    /// Fetches the values of stubs a few MiB at a time. An empty page is sent too, so that the client sees progress.
    async fn send_page(&self, page: TypedPage, archive: &Archive) -> Result<(), Status> {
        let (TypedPage { mut records, mut stubs, .. }, mut sent) = (page, 0);
        while !stubs.is_empty() {
            let stub = |(index, version): &(usize, u64)| v1::Record {
                key: records[index - sent].key.clone(),
                value: Bytes::new(),
                version: *version,
            };
            let wanted: Vec<_> = stubs.iter().map(stub).collect();
            let fetched = archive.fetch_some(wanted, false).await?;
            let mut filled = 0;
            for ((index, _), fetched) in stubs.drain(..fetched.len()).zip(fetched) {
                records[index - sent].value = fetched.value;
                filled = index - sent + 1;
            }
            sent += filled;
            let rest = records.split_off(filled);
            self.send(v1::ExportResponse { records: std::mem::replace(&mut records, rest), next_key: None }).await?;
        }
        self.send(v1::ExportResponse { records, next_key: None }).await
    }

    async fn send(&self, response: v1::ExportResponse) -> Result<(), Status> {
        let idle = |_| Status::unavailable("the export was not read for 120 s; resume it after the last complete key");
        let permit = timeout(IDLE_TIMEOUT, self.sender.reserve()).await.map_err(idle)?;
        let permit = permit.map_err(|_| Status::cancelled("the client closed the export"))?;
        // The slot covers an ordinary page.
        let held = self.scans.reserve_answer(response.encoded_len().saturating_sub(TYPED_PAGE_BYTES), None).await;
        permit.send(Ok((response, held.map_err(|error| status::of_admission(&error))?)));
        Ok(())
    }
}
