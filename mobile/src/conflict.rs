//! Conflict policies, and the entries of the conflict log.

use std::fmt;
use std::sync::Arc;

use crate::{CallbackError, Lookup};

/// A queued write whose key has another version in the cluster than the write was based on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conflict {
    /// The key, without the prefix.
    pub key: Vec<u8>,
    /// The common ancestor, for a three-way merge.
    pub base: Lookup,
    /// The device's value. `None` is a delete.
    pub local: Option<Vec<u8>>,
    /// The cluster's value. `None` if the key does not exist.
    pub server: Option<Vec<u8>>,
}

type Callback = dyn Fn(&Conflict) -> Result<Option<Vec<u8>>, CallbackError> + Send + Sync;

/// How conflicts are resolved. Every policy records both values in the conflict log.
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Policy {
    /// Keep the cluster's value.
    #[default]
    ServerWins,
    /// Write the device's value.
    ClientWins,
    /// See [`Policy::callback`].
    Callback(Arc<Callback>),
}

impl Policy {
    /// Writes the value that `merge` returns, or deletes the key if it returns `None`.
    ///
    /// `merge` may read and write the store. It is called again if either side changes before its result is applied.
    pub fn callback(
        merge: impl Fn(&Conflict) -> Result<Option<Vec<u8>>, CallbackError> + Send + Sync + 'static,
    ) -> Self {
        Self::Callback(Arc::new(merge))
    }

    /// Returns the outcome, and the value that the key should have.
    pub(crate) fn resolve(&self, conflict: &Conflict) -> Result<(Outcome, Option<Vec<u8>>), CallbackError> {
        Ok(match self {
            Self::ServerWins => (Outcome::ServerWon, conflict.server.clone()),
            Self::ClientWins => (Outcome::ClientWon, conflict.local.clone()),
            Self::Callback(merge) => (Outcome::Merged, merge(conflict)?),
        })
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::ServerWins => "ServerWins",
            Self::ClientWins => "ClientWins",
            Self::Callback(_) => "Callback",
        })
    }
}

/// The outcome of a write in the conflict log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The write was discarded in favour of the cluster's value.
    ServerWon,
    /// The write replaces the cluster's value.
    ClientWon,
    /// The callback's result replaces both values.
    Merged,
    /// The cluster refused the write permanently.
    Refused,
    /// The write may have been applied. It was not acknowledged, and the device's marker was deleted or replaced.
    Unconfirmed,
}

impl Outcome {
    pub(crate) const ALL: [Self; 5] =
        [Self::ServerWon, Self::ClientWon, Self::Merged, Self::Refused, Self::Unconfirmed];

    /// The name in the database and in Python.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ServerWon => "server_won",
            Self::ClientWon => "client_won",
            Self::Merged => "merged",
            Self::Refused => "refused",
            Self::Unconfirmed => "unconfirmed",
        }
    }
}

/// An entry of the conflict log. It stays until [`Store::dismiss`](crate::Store::dismiss) removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoggedConflict {
    /// Grows with each entry, and is never reused.
    pub id: u64,
    /// The key, without the prefix.
    pub key: Vec<u8>,
    /// The outcome of the write.
    pub outcome: Outcome,
    /// The device's value. `None` is a delete.
    pub local: Option<Vec<u8>>,
    /// The cluster's value. `None` if the key did not exist, or if the write was refused or is unconfirmed.
    pub server: Option<Vec<u8>>,
    /// The cluster's error message for a refused write.
    pub reason: Option<String>,
}
