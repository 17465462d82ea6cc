//! Holds the fencing token of a running restore, until another command takes over.

use thermocline_proto::v1::{RestoreState, RestoredRange};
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

    pub(super) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// `None` once nothing may be loaded any more.
    pub(super) fn token(&self) -> Option<u64> {
        (!self.is_done).then_some(self.token)
    }

    /// Stores the progress.
    pub(super) async fn checkpoint(&mut self, pages: u64, loaded: Vec<RestoredRange>, done: bool) -> Result<()> {
        let state = RestoreState { pages: pages.max(self.state.pages), loaded, done, ..self.state.clone() };
        while let Some(token) = self.token() {
            match self.target.advance(state.clone(), token).await {
                Ok(_) => {
                    self.state = state;
                    return if done { Ok(()) } else { self.refresh().await };
                }
                Err(error) => self.recover(error, token).await?,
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

    /// Returns `error`, unless the call is worth repeating with a newer token than `sent`.
    pub(super) async fn recover(&mut self, error: Error, sent: u64) -> Result<()> {
        if !self.is_done && matches!(&error, Error::Cluster { status, .. } if status.code() == Code::FailedPrecondition)
        {
            self.refresh().await?;
        }
        if self.token == sent { Err(error) } else { Ok(()) }
    }
}
