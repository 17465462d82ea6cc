//! Carries out a plan: fences clients, deletes, loads, and lifts the fence.

use futures::future::BoxFuture;
use serde::Serialize;
use thermocline_proto::v1::RestoreState;

use super::loader::{Loader, Totals};
use super::placement::{self, Incoming};
use super::plan::RestorePlan;
use crate::cluster::unfinished_restores;
use crate::error::{Error, Result};
use crate::manifest::Summary;
use crate::pin::{self, Pin, Stage};
use crate::versions;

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
        let outcome = self.change_cluster_boxed().await;
        match (&outcome, self.pin.take()) {
            (Ok(_), Some(_)) => pin::release_all(store, &holder).await,
            (Err(error), Some(pin)) if !self.may_be_unfinished(error).await => pin.release().await,
            _ => {}
        }
        outcome
    }

    /// Boxed, so that it is compiled here and not again in each crate that awaits it.
    #[inline(never)]
    fn change_cluster_boxed(&self) -> BoxFuture<'_, Result<Restored>> {
        Box::pin(self.change_cluster())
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
        Box::pin(self.load(state, version_floor)).await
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
        let sizes = if self.survey.sizes.is_empty() { self.image.sizes().await? } else { self.survey.sizes.clone() };
        let incoming = Incoming::new(sizes, self.selection.exclusive_ranges());
        Ok(placement::needs_spreading(&placement, incoming.total_bytes).then_some(incoming))
    }

    async fn load(&self, state: RestoreState, version_floor: u64) -> Result<Restored> {
        let loader = Box::pin(Loader::new(self, state, version_floor)).await?;
        let incoming = Box::pin(self.incoming()).await?;
        let (Totals { records, bytes, expired }, has_read_all) = Box::pin(loader.run(incoming)).await?;
        let (mut summary, mut warnings) = (self.summary.clone(), self.warnings.clone());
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
