//! Passes over all files: in the background, and on request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{ApplyBatch, Durability, chain};

use super::Scrubber;
use super::schedule::{Cursor, Pacer};

/// The cursor's key among the engine's caller records. The replicas' keys start with bytes below 0x80.
const CURSOR: &[u8] = b"\x80scrub";

/// The latest call of `StartScrub`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Request {
    pub(super) number: u64,
    pub(super) bytes_per_second: u64,
}

/// Of the running pass, or else of the last one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    pub(super) completed_request: u64,
    pub(super) verified_files: u64,
    pub(super) verified_bytes: u64,
    pub(super) total_bytes: u64,
}

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let (mut requests, mut cursor) = (scrubber.requests.subscribe(), scrubber.load_cursor().await);
    loop {
        scrubber.metrics.last_pass.set(cursor.completed_at_seconds.cast_signed());
        let request = *requests.borrow_and_update();
        let (wait, pacer) = if request.number > scrubber.progress.lock().completed_request {
            cursor.remaining = None;
            (Duration::ZERO, Some(Pacer::new(request.bytes_per_second)))
        } else {
            (cursor.wait(scrubber.now_seconds()), None)
        };
        let pass = async {
            tokio::time::sleep(wait).await;
            scrubber.pass(&mut cursor, pacer).await;
        };
        tokio::select! {
            () = pass => scrubber.progress.lock().completed_request = request.number,
            Ok(()) = requests.changed() => {}
        }
    }
}

impl Scrubber {
    /// Verifies the files that the cursor has left, or else all.
    async fn pass(self: &Arc<Self>, cursor: &mut Cursor, requested: Option<Pacer>) {
        let mut files = self.files().await;
        let store_bytes = files.iter().map(|file| file.bytes).sum();
        let pacer = requested.unwrap_or_else(|| Pacer::background(store_bytes));
        let (next, last) = cursor.remaining.unwrap_or_else(|| (0, files.last().map_or(0, |file| file.number)));
        files.retain(|file| (next..=last).contains(&file.number));
        {
            let (mut progress, total_bytes) = (self.progress.lock(), files.iter().map(|file| file.bytes).sum());
            *progress = Progress { total_bytes, verified_files: 0, verified_bytes: 0, ..*progress };
        }
        for file in files {
            cursor.remaining = Some((file.number, last));
            self.store_cursor(*cursor).await;
            let bytes = file.bytes;
            self.scrub(file, pacer).await;
            let mut progress = self.progress.lock();
            progress.verified_files += 1;
            progress.verified_bytes += bytes;
        }
        *cursor = Cursor { remaining: None, completed_at_seconds: self.now_seconds(), completed_bytes: store_bytes };
        self.store_cursor(*cursor).await;
    }

    fn now_seconds(&self) -> u64 {
        self.cluster.clock.time().estimate_ms() / 1000
    }

    /// Without a readable cursor, the scrub starts over.
    async fn load_cursor(&self) -> Cursor {
        let engine = self.engine().clone();
        let stored = tokio::task::spawn_blocking(move || engine.caller_meta(CURSOR).ok().flatten()).await;
        stored.ok().flatten().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    async fn store_cursor(&self, cursor: Cursor) {
        let (engine, Ok(value)) = (self.engine().clone(), serde_json::to_vec(&cursor)) else { return };
        let store = move || {
            // A device under its reserve has no room to spare.
            if engine.health() != thermocline_engine::Health::Serving {
                return;
            }
            let batch =
                ApplyBatch { entries: Vec::new(), meta: vec![(Bytes::from_static(CURSOR), Some(value.into()))] };
            if let Err(error) = engine.apply(&batch, Durability::Wal) {
                tracing::debug!(error = chain(&error), "cannot store the position of the scrub");
            }
        };
        drop(tokio::task::spawn_blocking(store).await);
    }
}
