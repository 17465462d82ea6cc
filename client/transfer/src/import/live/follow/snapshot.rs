//! Replaces the imported keys with those of a snapshot.

use std::{fs::File, io, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::spawn_blocking, time::timeout};

use super::{
    Follow,
    deadlines::Deadlines,
    error::{Error, Result},
    link::Feed,
    mirror::{Clock, Ledger},
    monitor::Phase,
    round::Round,
    scope::Scope,
    write::Key,
};
use crate::{
    import::{
        pipeline::Import,
        rdb::{Loaded, Replica, load_snapshot},
    },
    interrupt::Interrupt,
    text::count,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Enters the keys of a snapshot in the ledger.
struct Recorder {
    scope: Scope,
    ledger: Arc<Mutex<Ledger>>,
    clock: Clock,
    libraries: Vec<Bytes>,
}

impl Replica for Recorder {
    fn database(&self, source: u64) -> Option<u64> {
        if self.scope.selected.is_some() { self.scope.database(source).map(u64::from) } else { Some(source) }
    }

    /// A review cannot hold a key that is still on its way to the cluster, so none may need that soon.
    fn earliest_deadline_ms(&self) -> u64 {
        Deadlines::hold_until(self.clock.now_ms())
    }

    fn record(&mut self, Loaded { database, name, deadlines, earliest_ms }: Loaded) -> io::Result<()> {
        let (mut ledger, key) = (self.ledger.lock(), Key { database, name });
        ledger.imported.add(&key).map_err(io::Error::other)?;
        for (field, at_ms) in deadlines {
            ledger.deadlines.insert(&key, field.as_ref(), at_ms, at_ms.max(earliest_ms)).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn add_library(&mut self, source: Bytes) {
        self.libraries.extend(self.scope.selected.is_none().then_some(source));
    }
}

impl Follow {
    /// Readers see old and new values meanwhile, but no key that is in both is ever missing.
    pub(super) async fn load(&mut self, snapshot: File, feed: &mut Feed) -> Result<()> {
        self.link.monitor.update(|status| status.phase = Phase::Loading);
        (self.mirror.staged, self.mirror.resyncs_on_failure) = (Round::default(), false);
        let databases = self.mirror.scope.databases();
        databases.iter().try_for_each(|(_, database)| self.mirror.retire(*database))?;
        let libraries = self.write_snapshot(snapshot, feed).await?;

        let mut deleted = 0;
        for (_, database) in databases {
            if self.deletes_extra || self.mirror.ledger.lock().imported.has_stale(database)? {
                deleted += Box::pin(self.mirror.sweep(database, self.deletes_extra)).await?.deleted;
            }
        }
        if deleted > 0 {
            self.import.tally.warn(&format!("deleted keys that the source does not have: {}", count(deleted)));
        }
        self.mirror.delete_libraries().await?;
        for source in libraries {
            match self.mirror.load_library(source.clone()).await {
                Err(Error::Command { reason, .. }) => self.import.tally.skip_library(&source, reason),
                loaded => loaded?,
            }
        }
        self.mirror.next_review_ms = 0;
        Ok(())
    }

    /// Writes the keys, and returns the function libraries. The load has its own thread, because reading a large key blocks, and
    /// the reviews of the deadlines must go on.
    async fn write_snapshot(&mut self, snapshot: File, feed: &mut Feed) -> Result<Vec<Bytes>> {
        let (scope, ledger, clock) = (self.mirror.scope.clone(), Arc::clone(&self.mirror.ledger), self.mirror.clock);
        let (mut recorder, (stop, interrupt)) =
            (Recorder { scope, ledger, clock, libraries: Vec::new() }, Interrupt::asked_by());
        let (import, client, runtime) =
            (Import { interrupt, ..self.import.clone() }, self.client.clone(), Handle::current());
        let mut load = spawn_blocking(move || {
            let database = runtime.block_on(Box::pin(load_snapshot(&import, snapshot, client, &mut recorder)));
            database.map(|database| (database, recorder.libraries)).map_err(Box::new)
        });
        loop {
            if let Ok(loaded) = timeout(POLL_INTERVAL, &mut load).await {
                let (database, libraries) = loaded?.map_err(Error::Load)?;
                feed.decoder.select(database);
                return Ok(libraries);
            }
            if let Err(error) = self.mirror.review().await.and_then(|()| feed.check_current()) {
                // Its writes in flight must not land among those of the next snapshot. Its result no longer matters.
                stop.send_replace(true);
                drop(load.await?);
                return Err(error);
            }
        }
    }
}
