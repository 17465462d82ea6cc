//! Appends that become ready together form a batch, which costs one handoff to the log writer and one back.
//!
//! One message brings entries for many shards. Woken by the first, the writer would sync it alone. Likewise, a worker that the first
//! completion woke would send that acknowledgement alone. Each runtime worker has its own open batch.
//!
//! Batches may report out of order. openraft allows that, because a durable append implies that all earlier ones are.

use std::cell::RefCell;
use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_engine::log::{Completion, LogStore};
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;

use super::logs::Durable;
use crate::ReplicaId;

thread_local! {
    static OPEN: RefCell<Weak<OpenBatch>> = const { RefCell::new(Weak::new()) };
}

/// Takes appends until it is dropped, which wakes the writer.
struct OpenBatch {
    runtime: runtime::Id,
    store: Weak<LogStore>,
    synced: Arc<Synced>,
}

impl OpenBatch {
    fn start(runtime: &Handle, store: &Arc<LogStore>) -> Arc<Self> {
        let (task, callbacks) = oneshot::channel::<Vec<Durable>>();
        let synced = Arc::new(Synced { callbacks: Mutex::default(), task: Some(task) });
        let batch = Arc::new(Self { runtime: runtime.id(), store: Arc::downgrade(store), synced });
        OPEN.set(Arc::downgrade(&batch));
        let open = Arc::clone(&batch);
        runtime.spawn(async move {
            // Other tasks that are ready to run add their entries first.
            tokio::task::yield_now().await;
            drop(open);
            callbacks.await.into_iter().flatten().for_each(|done| done(Ok(())));
        });
        batch
    }
}

impl Drop for OpenBatch {
    fn drop(&mut self) {
        if let Some(store) = self.store.upgrade() {
            store.start_deferred();
        }
    }
}

/// The callbacks of a batch's durable appends. The last completion drops this, which passes them to the batch's task.
struct Synced {
    callbacks: Mutex<Vec<Durable>>,
    task: Option<oneshot::Sender<Vec<Durable>>>,
}

impl Drop for Synced {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            // The task is gone only if its runtime is, and with it the replicas.
            drop(task.send(std::mem::take(self.callbacks.get_mut())));
        }
    }
}

/// Adds entries to the current worker's batch. A refusal or a failure is reported at once.
pub(super) fn append(store: &Arc<LogStore>, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
    let runtime = Handle::current();
    let batch = OPEN
        .with_borrow(Weak::upgrade)
        .filter(|batch| batch.runtime == runtime.id() && std::ptr::eq(batch.store.as_ptr(), Arc::as_ptr(store)))
        .unwrap_or_else(|| OpenBatch::start(&runtime, store));
    let synced = Arc::clone(&batch.synced);
    let completion = Completion::new(move |outcome| match outcome {
        Ok(()) => synced.callbacks.lock().push(done),
        Err(error) => done(Err(io::Error::other(error))),
    });
    store.append_deferred(replica.0, entries, completion);
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use thermocline_engine::log::LogOptions;

    use super::*;

    fn open() -> (tempfile::TempDir, Arc<LogStore>) {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(LogStore::open(directory.path(), LogOptions::default()).unwrap());
        (directory, store)
    }

    /// Resolves to the thread that reports the entry as durable.
    fn append_one(store: &Arc<LogStore>, replica: u64, index: u64) -> oneshot::Receiver<io::Result<ThreadId>> {
        let (sender, durable) = oneshot::channel();
        let done: Durable = Box::new(move |outcome| drop(sender.send(outcome.map(|()| thread::current().id()))));
        append(store, ReplicaId(replica), vec![(index, "entry".into())], done);
        durable
    }

    #[tokio::test]
    async fn appends_of_ready_tasks_share_a_sync_and_complete_on_the_runtime() {
        let (_directory, store) = open();
        let before = store.stats().batches;
        for durable in [1, 2, 3].map(|replica| append_one(&store, replica, 0)) {
            assert_eq!(durable.await.unwrap().unwrap(), thread::current().id());
        }
        assert_eq!(store.stats().batches - before, 1);
    }

    #[tokio::test]
    async fn a_refusal_is_reported_at_once_and_spares_the_rest_of_its_batch() {
        let (_directory, store) = open();
        let durable = append_one(&store, 1, 0);
        assert!(append_one(&store, 1, 7).try_recv().unwrap().is_err(), "the entry leaves a gap");
        assert!(durable.await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn each_store_has_its_own_batch() {
        let stores = [open(), open()];
        for durable in stores.each_ref().map(|(_, store)| append_one(store, 1, 0)) {
            assert!(durable.await.unwrap().is_ok());
        }
    }
}
