//! One sync: [`push`] sends the queue, and [`pull()`] reads the change feed until it has caught up.
//!
//! Each step is one SQLite transaction, so a sync can be killed anywhere. No lock on the database is held during a call.

mod marker;
mod pull;
mod push;
mod resolve;

use tonic::Code;

pub(crate) use self::pull::pull;
use crate::database::{Database, queue};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::keys::Prefix;
use crate::transport::Transport;
use crate::{Policy, SyncReport};

/// The dependencies of a sync.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) database: &'a Database,
    pub(crate) transport: &'a dyn Transport,
    pub(crate) host: &'a dyn Host,
    pub(crate) prefix: &'a Prefix,
    pub(crate) policy: &'a Policy,
    pub(crate) device_id: &'a str,
}

/// Adds its work to `report`, also if it fails. Only one sync of a database may run at a time.
pub(crate) fn run(context: Context<'_>, report: &mut SyncReport) -> Result<()> {
    let pushed = push::push(context, report);
    // A device still receives changes if it may not write, or if the cluster is full.
    if !matches!(&pushed, Err(Error::Offline { source, .. }) if source.code() != Code::ResourceExhausted) {
        pull(context, report)?;
    }
    report.queued = context.database.read(queue::length)?;
    pushed?.map_or(Ok(()), Err)
}
