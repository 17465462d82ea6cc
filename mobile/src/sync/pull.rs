//! Applies the change feed to the local records.

use thermocline_proto::v1::{SnapshotRange, WatchEvent, WatchEventKind, WatchRequest};
use tonic::Status;

use super::Context;
use crate::SyncReport;
use crate::database::{Sql, records};
use crate::error::{Error, Result};
use crate::keys::{Prefix, RESERVED, successor};

const ATTEMPTED: &str = "read the change feed";
/// A pull ends at the first progress mark.
const PROGRESS_INTERVAL_MS: u32 = 50;

/// Returns once the records include every write that the cluster acknowledged before the call.
pub(crate) fn pull(context: Context<'_>, report: &mut SyncReport) -> Result<()> {
    let Context { database, prefix, .. } = context;
    let failed = Error::of_call(ATTEMPTED);
    let started_ms = context.host.now_ms();
    let request = WatchRequest {
        start: prefix.absolute(&[]),
        end: prefix.absolute(RESERVED),
        resume_token: database.read(records::resume_token)?.into(),
        snapshot: true,
        progress_interval_ms: PROGRESS_INTERVAL_MS,
        ..WatchRequest::default()
    };
    for response in context.transport.watch(request).map_err(&failed)? {
        let response = response.map_err(&failed)?;
        let caught_up = response.complete_through_ms.is_some();
        database.write(|sql| {
            if let Some(range) = &response.snapshot {
                delete_gaps(sql, prefix, range, &response.events)?;
            }
            response.events.iter().try_for_each(|event| apply(sql, prefix, event))?;
            if caught_up {
                records::set_caught_up(sql, started_ms)?;
            }
            records::set_resume_token(sql, &response.resume_token)
        })?;
        report.pulled += response.events.len() as u64;
        report.resynced |= response.snapshot.is_some();
        if caught_up {
            return Ok(());
        }
    }
    Err(failed(Status::unavailable("the stream ended early")))
}

/// Deletes the keys that a snapshot page lacks. The others keep their place in the eviction order.
fn delete_gaps(sql: Sql<'_>, prefix: &Prefix, range: &SnapshotRange, page: &[WatchEvent]) -> Result<()> {
    let mut start = prefix.relative(&range.start).to_vec();
    for event in page {
        let key = prefix.relative(&event.key);
        records::delete_range(sql, &start, key)?;
        start = successor(key);
    }
    records::delete_range(sql, &start, prefix.relative(&range.end))
}

fn apply(sql: Sql<'_>, prefix: &Prefix, event: &WatchEvent) -> Result<()> {
    let key = prefix.relative(&event.key);
    match event.kind() {
        WatchEventKind::Put => records::put(sql, key, &event.value, event.version, event.expires_at_ms),
        WatchEventKind::Delete => records::delete_range(sql, key, &successor(key)),
        WatchEventKind::DeleteRange => records::delete_range(sql, key, prefix.relative(&event.end)),
        WatchEventKind::Unspecified => {
            let message = format!("unknown event kind {}; upgrade the application", event.kind);
            Err(Error::of_call(ATTEMPTED)(Status::unimplemented(message)))
        }
    }
}
