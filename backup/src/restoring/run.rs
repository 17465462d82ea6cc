//! Carries out a plan: fences clients, deletes, loads, and lifts the fence.

use bytes::Bytes;
use serde::Serialize;
use thermocline_proto::v1::RestoreState;

use super::fence::Fence;
use super::loads::Loads;
use super::placement::{self, Incoming};
use super::plan::RestorePlan;
use super::survey::is_expired;
use super::{report, size};
use crate::cluster::unfinished_restores;
use crate::error::{Error, Result};
use crate::manifest::Summary;
use crate::pin::{self, Pin, Stage};
use crate::{ranges, versions};

/// A finished restore.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Restored {
    #[serde(flatten)]
    pub summary: Summary,
    /// Those of the plan, and then those of the load.
    pub warnings: Vec<String>,
}

impl RestorePlan<'_> {
    /// Carries out the restore. If that stays unfinished, its keys stay fenced and its source stays pinned.
    ///
    /// # Errors
    /// If the cluster has other data or too little space, an object is missing or damaged, or a request fails for too long.
    pub async fn run(mut self) -> Result<Restored> {
        let (store, holder) = (&self.repository.store, self.target.pin_holder());
        if let Some(planning) = self.pin.take() {
            self.pin = Some(Pin::write(store, &holder, &self.summary.name, Stage::Loading).await?);
            planning.release().await;
        }
        let outcome = Box::pin(self.change_cluster()).await;
        match (&outcome, self.pin.take()) {
            (Ok(_), Some(_)) => pin::release_all(store, &holder).await,
            (Err(error), Some(pin)) if !self.may_be_unfinished(error).await => pin.release().await,
            _ => {}
        }
        outcome
    }

    async fn may_be_unfinished(&self, error: &Error) -> bool {
        if !error.is_refusal() {
            return true;
        }
        let Ok(description) = self.target.describe().await else { return true };
        let mut states = unfinished_restores(&description).chain(&description.prefix_restore);
        states.any(|state| !state.done && state.backup_id.ends_with(&self.state.backup_id))
    }

    async fn change_cluster(&self) -> Result<Restored> {
        let version_floor = versions::floor(self.image.highest_version(), self.summary.started_at, (self.clock)());
        let mut state = self.state.clone();
        if self.options.replace {
            // The confirmation may have outlasted the pin.
            self.repository.manifest(&self.summary.name).await?;
            state.generation = self.target.describe().await?.fencing_token;
            self.target.clear(&state).await?;
        }
        let state = self.target.begin(state, version_floor).await?;
        // A load would keep such a key in place of the backup's.
        if !self.options.replace && !self.has_begun && state.keys.is_some() && self.target.count_keys().await?.keys > 0
        {
            self.target.give_up(&state, String::new(), None).await?;
            let problem = "a client wrote to the destination before the restore began, so nothing was restored";
            return Err(Error::Refused(format!("{problem}; delete those keys with --replace")));
        }
        let start = self.image.key_after_pages(state.pages);
        Box::pin(self.load(state, &start, version_floor)).await
    }

    /// The distribution of the records, if they need spreading.
    async fn incoming(&self) -> Result<Option<Incoming>> {
        let Some(placement) = self.target.placement().await? else { return Ok(None) };
        // The summary of a point in time may leave out the changes since its base backup.
        if self.state.backup_name == self.summary.name.as_str()
            && !placement::needs_spreading(&placement, self.summary.bytes)
        {
            return Ok(None);
        }
        let sizes = if self.survey.sizes.is_empty() {
            let samples = self.image.samples(ranges::all()).await?;
            samples.into_iter().map(|sample| (sample.last_key, sample.bytes)).collect()
        } else {
            self.survey.sizes.clone()
        };
        let incoming = Incoming::new(sizes, self.selection.exclusive_ranges());
        Ok(placement::needs_spreading(&placement, incoming.total_bytes).then_some(incoming))
    }

    /// Spreads the shards from `start` on. Returns `None` if that is not worth another attempt.
    async fn make_room(&self, mut incoming: Incoming, start: Bytes) -> Result<Option<Incoming>> {
        incoming.start = start;
        self.repository
            .store
            .monitor
            .update(|progress| progress.obstacle = Some("splitting and spreading the shards".to_owned()));
        let is_spread = self.target.spread(&incoming).await?;
        self.repository.store.monitor.update(|progress| progress.obstacle = None);
        Ok(is_spread.then_some(incoming))
    }

    /// Progress is stored as a number of the backup's index pages, as every release does.
    async fn load(&self, state: RestoreState, start: &Bytes, version_floor: u64) -> Result<Restored> {
        let (skipped, mut bytes, mut expired) = (state.pages, 0, 0);
        let index: Vec<u64> =
            self.image.manifest.shards.iter().flat_map(|shard| &shard.pages).map(|page| page.records).collect();
        let mut records: u64 = if self.selection.is_all() { index.iter().take(skipped as usize).sum() } else { 0 };
        let mut fence = Box::pin(Fence::acquire(&self.target, state)).await?;
        let mut loads = Loads::new(&self.image, &self.selection, start).await?;
        let (mut incoming, mut revise_at) = (Box::pin(self.incoming()).await?, 0);
        while !fence.is_done()
            && let Some(load) = loads.next().await?
        {
            if let Some(due) = incoming.take_if(|_| bytes >= revise_at) {
                revise_at = bytes + due.revision_bytes();
                let next = load.records.first().filter(|_| skipped > 0 || bytes > 0).map(|record| record.key.clone());
                incoming = Box::pin(self.make_room(due, next.unwrap_or_default())).await?;
            }
            records += load.records.len() as u64;
            bytes += size(&load.records);
            let now_ms = self.now_ms();
            expired += load.records.iter().filter(|record| is_expired(record, now_ms)).count();
            Box::pin(fence.load(load.records, load.heat, version_floor)).await?;
            report(&self.repository.store.monitor, records, self.summary.records);
            let mut pages = fence.pages();
            while pages < index.len() as u64 && self.image.key_after_pages(pages + 1) <= load.source_end {
                pages += 1;
            }
            if pages > fence.pages() {
                Box::pin(fence.checkpoint(pages, false)).await?;
            }
        }
        let (has_read_all, mut summary, mut warnings) =
            (skipped == 0 && !fence.is_done(), self.summary.clone(), self.warnings.clone());
        Box::pin(fence.checkpoint(index.len() as u64, true)).await?;
        if has_read_all {
            (summary.records, summary.bytes) = (records, bytes);
        }
        if expired > 0 {
            let bound = if has_read_all { "" } else { "at least " };
            warnings.push(format!("{bound}{expired} of the records had expired, and cannot be restored"));
        }
        Ok(Restored { summary, warnings })
    }
}
