//! Makes the writes of a running restore, until another command takes over.

use bytes::Bytes;
use thermocline_proto::v1::{RestoreState, TieredRecord};
use tonic::Code;

use super::takeover::supersedes;
use super::target::Target;
use crate::cluster::unfinished_restores;
use crate::error::{Error, Result};

pub(super) struct Fence<'a> {
    target: &'a Target<'a>,
    /// The state that this process stored last.
    state: RestoreState,
    /// For a prefix: the state of the whole restore when the first token was read.
    whole: Option<RestoreState>,
    token: u64,
    /// The cluster has this restore as done, perhaps from another process. Clients may have changed the keys since.
    is_done: bool,
}

impl<'a> Fence<'a> {
    pub(super) async fn acquire(target: &'a Target<'a>, state: RestoreState) -> Result<Self> {
        let mut fence = Self { target, state, whole: None, token: 0, is_done: false };
        fence.refresh().await?;
        Ok(fence)
    }

    pub(super) const fn pages(&self) -> u64 {
        self.state.pages
    }

    pub(super) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Takes one call for each shard that the records span.
    pub(super) async fn load(&mut self, mut records: Vec<TieredRecord>, heat: Bytes, version_floor: u64) -> Result<()> {
        while !records.is_empty() && !self.is_done {
            let outcome = self.target.load(records.clone(), heat.clone(), version_floor, self.token).await;
            match outcome {
                Ok(loaded) => records = records.split_off(records.len().min(loaded as usize)),
                Err(error) => self.recover(error).await?,
            }
        }
        Ok(())
    }

    /// Stores the progress.
    pub(super) async fn checkpoint(&mut self, pages: u64, done: bool) -> Result<()> {
        while !self.is_done {
            match self.target.advance(RestoreState { pages, done, ..self.state.clone() }, self.token).await {
                Ok(_) => {
                    self.state.pages = pages;
                    return if done { Ok(()) } else { self.refresh().await };
                }
                Err(error) => self.recover(error).await?,
            }
        }
        Ok(())
    }

    /// Reads the current token. Fails if another command has taken over.
    async fn refresh(&mut self) -> Result<()> {
        let (description, ours) = (self.target.describe().await?, &self.state);
        let whole = description.restore.clone().unwrap_or_default();
        let latest = if self.target.is_whole() { &description.restore } else { &description.prefix_restore };
        let is_ours = |stored: &RestoreState| stored.backup_id == ours.backup_id && !supersedes(stored, ours);
        // With a lower generation, this process has deleted what the other one had loaded.
        self.is_done =
            latest.iter().any(|stored| stored.done && is_ours(stored) && stored.generation == ours.generation);
        let is_superseded = if ours.keys.is_some() {
            !self.is_done && !unfinished_restores(&description).any(is_ours)
        } else {
            latest.iter().any(|stored| supersedes(stored, ours))
        };
        if is_superseded
            || (!self.target.is_whole() && supersedes(&whole, self.whole.get_or_insert_with(|| whole.clone())))
        {
            return Err(Error::Refused("another command has replaced or abandoned this restore".to_owned()));
        }
        self.token = description.fencing_token;
        Ok(())
    }

    /// Returns `error`, unless the call is worth repeating with a newer token.
    async fn recover(&mut self, error: Error) -> Result<()> {
        let sent = self.token;
        if matches!(&error, Error::Cluster { status, .. } if status.code() == Code::FailedPrecondition) {
            self.refresh().await?;
        }
        if self.token == sent { Err(error) } else { Ok(()) }
    }
}
