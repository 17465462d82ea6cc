//! Sends the queue in batches. A batch that keeps failing is bisected, so that no write blocks the others.

use tonic::{Code, Status};

use super::marker::{self, Fate};
use super::{Context, pull, resolve};
use crate::SyncReport;
use crate::database::batch::{self, Batch};
use crate::database::queue::{self, QueuedWrite, WriteId};
use crate::database::{conflicts, records};
use crate::error::{Error, Result};
use crate::transport::Operation;

const MAX_BATCH_WRITES: usize = 256;
/// Small enough for a slow uplink. A larger value is sent alone.
const MAX_BATCH_BYTES: u64 = 256 << 10;
/// After so many conflicts, a batch is split, and a single write waits for the next sync.
const ATTEMPTS: usize = 3;

/// Sends the writes that are queued at the time of the call. Returns the last error that affected only some of them.
pub(super) fn push(context: Context<'_>, report: &mut SyncReport) -> Result<Option<Error>> {
    let mut pusher = Pusher { context, report, marker_version: None, deferred_error: None };
    if let Some(interrupted) = context.database.read(batch::in_flight)? {
        pusher.finish(marker::fence(context, &interrupted)?)?;
    }
    for ids in batches(&context.database.read(queue::sizes)?) {
        pusher.deliver(ids)?;
    }
    Ok(pusher.deferred_error)
}

fn batches(sizes: &[(WriteId, u64)]) -> Vec<Vec<WriteId>> {
    let (mut batches, mut bytes) = (Vec::<Vec<WriteId>>::new(), 0);
    for &(id, size) in sizes {
        bytes += size;
        match batches.last_mut() {
            Some(batch) if batch.len() < MAX_BATCH_WRITES && bytes <= MAX_BATCH_BYTES => batch.push(id),
            _ => {
                batches.push(vec![id]);
                bytes = size;
            }
        }
    }
    batches
}

/// The reason why a batch is back in the queue.
enum Rejection {
    /// The condition with this index failed.
    Conflict(usize),
    /// The cluster accepted the fence, so it refuses one of the writes and not the device.
    Refused(Status),
    /// The call failed, but the cluster accepted the fence. The batch may be too large for the link, or its shard may be down.
    Failed(Status),
}

struct Pusher<'a> {
    context: Context<'a>,
    report: &'a mut SyncReport,
    marker_version: Option<u64>,
    deferred_error: Option<Error>,
}

impl Pusher<'_> {
    fn deliver(&mut self, mut ids: Vec<WriteId>) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let Some((rejection, writes)) = self.send(&ids)? else { return Ok(()) };
            match (rejection, writes.as_slice()) {
                (Rejection::Conflict(index), _) => ids = self.resolve_conflicts(&writes, index)?,
                (Rejection::Refused(status), [write]) => return self.set_aside(write, &status),
                (Rejection::Refused(_), _) => break,
                (Rejection::Failed(status), _) => {
                    self.deferred_error = Some(Error::of_call("send queued writes")(status));
                    return Ok(());
                }
            }
            if ids.is_empty() {
                return Ok(());
            }
        }
        if ids.len() > 1 {
            let second_half = ids.split_off(ids.len() / 2);
            self.deliver(ids)?;
            self.deliver(second_half)?;
        }
        Ok(())
    }

    /// Returns the writes if they are back in the queue.
    fn send(&mut self, ids: &[WriteId]) -> Result<Option<(Rejection, Vec<QueuedWrite>)>> {
        let context = self.context;
        let marker_version = self.marker_version.map_or_else(|| marker::version(context), Ok)?;
        let batch = Batch { id: context.host.unique_id(), marker_version };
        let writes = context.database.write(|sql| batch::start(sql, &batch, ids))?;
        let rejection = match context.transport.write(Operation::Push, marker::request(context, &batch, &writes)) {
            Ok(response) => match response.condition_failed {
                None => return self.finish(Fate::Applied(response.version)).map(|()| None),
                Some(failed) => Rejection::Conflict(failed.index as usize),
            },
            Err(status) if is_permanent(&status) => Rejection::Refused(status),
            Err(status) => Rejection::Failed(status),
        };
        // A proxy may have duplicated the request, so a rejection does not prove that no copy is applied.
        let fate = marker::fence(context, &batch)?;
        self.finish(fate)?;
        Ok(matches!(fate, Fate::Fenced(_)).then_some((rejection, writes)))
    }

    fn finish(&mut self, fate: Fate) -> Result<()> {
        let database = self.context.database;
        match fate {
            Fate::Applied(version) => self.report.pushed += database.write(|sql| batch::confirm(sql, version))?,
            Fate::Fenced(_) => database.write(batch::requeue)?,
            Fate::Unknown => self.report.conflicts += database.write(batch::abandon)?,
        }
        self.marker_version = match fate {
            Fate::Applied(version) | Fate::Fenced(version) => Some(version),
            Fate::Unknown => None,
        };
        Ok(())
    }

    /// Returns the writes to send again. The cluster names one failed condition, and a pull reveals the others.
    fn resolve_conflicts(&mut self, writes: &[QueuedWrite], failed: usize) -> Result<Vec<WriteId>> {
        let context = self.context;
        pull(context, self.report)?;
        let now_ms = context.host.now_ms();
        let mut remaining = Vec::new();
        for (index, write) in writes.iter().enumerate() {
            let (version, _) = context.database.read(|sql| records::get(sql, &write.key, now_ms))?;
            if index != failed && version == write.base_version {
                remaining.push(write.id);
                continue;
            }
            match resolve::resolve(context, write.id, self.report) {
                Ok(still_queued) => remaining.extend(still_queued.then_some(write.id)),
                Err(error @ Error::Callback { .. }) => self.deferred_error = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(remaining)
    }

    fn set_aside(&mut self, write: &QueuedWrite, status: &Status) -> Result<()> {
        self.context.database.write(|sql| {
            if queue::remove(sql, write)? {
                conflicts::log_refusal(sql, write, status.message())?;
                self.report.conflicts += 1;
            }
            Ok(())
        })
    }
}

fn is_permanent(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::OutOfRange | Code::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_by_writes_and_by_bytes() {
        let small: Vec<_> = (0..600).map(|id| (id, 1)).collect();
        assert_eq!(batches(&small).iter().map(Vec::len).collect::<Vec<_>>(), [256, 256, 88]);
        assert_eq!(batches(&[(1, 1), (2, 8 << 20), (3, 1), (4, 1)]), [vec![1], vec![2], vec![3, 4]]);
    }
}
