//! The change feed of the fake storage.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use thermocline_structures::Entry;
use tokio::time::{Instant, sleep};

use crate::{Change, ChangeBatch, Changes};

/// Longer than any call of the storage takes.
const LAG: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Journal {
    changes: Vec<Change>,
    /// It counts as the records' does.
    version: u64,
    pub(super) is_stalled: bool,
}

impl Journal {
    pub(super) fn record(&mut self, changes: &[(Bytes, Option<Entry>)]) {
        self.version += 1;
        let version = self.version;
        self.changes.extend(changes.iter().cloned().map(|(key, entry)| match entry {
            Some(_) => Change::Put { key, version },
            None => Change::Delete { key, version },
        }));
    }

    pub(super) fn record_range(&mut self, start: Bytes, end: Bytes) {
        self.changes.push(Change::DeleteRange { start, end, version: self.version });
    }
}

pub(super) fn follow(journal: Arc<Mutex<Journal>>) -> Changes {
    let opened = Instant::now();
    let next = move |(journal, position): (Arc<Mutex<Journal>>, Option<usize>)| async move {
        sleep(LAG).await;
        while journal.lock().is_stalled {
            sleep(LAG).await;
        }
        let end = journal.lock().changes.len();
        let changes = journal.lock().changes[position.unwrap_or(end)..].to_vec();
        Some((Ok(ChangeBatch { changes, complete_through: Some(opened.elapsed()) }), (journal, Some(end))))
    };
    stream::unfold((journal, None), next).boxed()
}
