//! Checks the keys of requests against a caller's permissions, and removes other keys from responses.

use std::sync::Arc;

use thermocline_proto::v1;
use thermocline_proto::v1::mutation::Kind;
use thermocline_security::Access::{Read, ReadWrite};
use tonic::{Request, Status};

use super::Caller;
use super::guard::access_changed;
use crate::owned_range::printable;

/// A message that names keys.
pub(crate) trait Keyed {
    fn check(&self, caller: &Caller) -> Result<(), Status>;
}

/// Returns the request if its caller may access all of its keys.
pub(crate) fn authorized<T: Keyed>(request: Request<T>) -> Result<Request<T>, Status> {
    check(request.extensions().get(), request.get_ref())?;
    Ok(request)
}

/// Checks one message, or one part of a batch. A node without security has no caller.
pub(crate) fn check(caller: Option<&Arc<Caller>>, message: &impl Keyed) -> Result<(), Status> {
    match caller.filter(|caller| !caller.is_member) {
        None => Ok(()),
        // The body of a request can arrive long after its headers were admitted.
        Some(caller) if caller.revoked.is_cancelled() => Err(access_changed()),
        Some(caller) => message.check(caller),
    }
}

impl Keyed for Option<v1::RequestHeader> {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        match self {
            Some(header) if header.own_keys => Err(caller.denied("access the cluster's own keys")),
            _ => Ok(()),
        }
    }
}

impl Keyed for v1::GetRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        caller.check(Read, &self.key)
    }
}

impl Keyed for v1::BatchGetRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        self.keys.iter().try_for_each(|key| caller.check(Read, key))
    }
}

impl Keyed for v1::GetManyRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.groups.iter().try_for_each(|group| group.check(caller))
    }
}

impl Keyed for v1::PutRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        caller.check(ReadWrite, &self.key)
    }
}

impl Keyed for v1::DeleteRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        caller.check(ReadWrite, &self.key)
    }
}

impl Keyed for v1::WriteRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        self.conditions.iter().try_for_each(|condition| caller.check(Read, &condition.key))?;
        self.mutations.iter().filter_map(|mutation| mutation.kind.as_ref()).try_for_each(|kind| match kind {
            Kind::Put(put) => caller.check(ReadWrite, &put.key),
            Kind::Delete(delete) => caller.check(ReadWrite, &delete.key),
        })
    }
}

impl Keyed for v1::ScanRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        if caller.rights.allows_scan(&self.start, &self.end) {
            return Ok(());
        }
        Err(caller.denied(&format!(
            "scan this range from {}; a scan must stay within one permitted prefix",
            printable(&self.start)
        )))
    }
}

impl Keyed for v1::WriteExpiringRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.write.as_ref().map_or(Ok(()), |write| write.check(caller))
    }
}

impl Keyed for v1::SetExpiryRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        caller.check(ReadWrite, &self.key)
    }
}

impl Keyed for v1::DeleteRangeRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        if caller.rights.deny_range_delete {
            return Err(caller.denied("delete a range; its StorageUser denies RangeDelete"));
        }
        if caller.may_read(&self.start) && caller.rights.allows_range(ReadWrite, &self.start, &self.end) {
            return Ok(());
        }
        let start = printable(&self.start);
        Err(caller.denied(&format!("delete this range from {start}; it must stay within one writable prefix")))
    }
}

impl Keyed for v1::ExportRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        let Self { header, start, end, .. } = self.clone();
        v1::ScanRequest { header, start, end, ..v1::ScanRequest::default() }.check(caller)
    }
}

impl Keyed for v1::ImportRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.header.check(caller)?;
        self.records.iter().try_for_each(|record| caller.check(ReadWrite, &record.key))
    }
}

impl Keyed for v1::WatchRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        if caller.rights.allows_scan(&self.start, &self.end) && caller.may_read(&self.start) {
            return Ok(());
        }
        let start = printable(&self.start);
        Err(caller.denied(&format!("watch this range from {start}; a watch must stay within one permitted prefix")))
    }
}

impl Keyed for v1::ExplainRequest {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        caller.check(Read, &self.key)?;
        if caller.may_read(&self.key) { Ok(()) } else { Err(caller.denied("access the cluster's own keys")) }
    }
}

impl Keyed for thermocline_proto::authority::v1::query::Kind {
    fn check(&self, caller: &Caller) -> Result<(), Status> {
        match self {
            Self::Positions(_) | Self::Export(_) if caller.rights.admin => Ok(()),
            Self::Positions(_) => Err(caller.denied("read the archive's positions, which needs admin rights")),
            Self::Export(_) => Err(caller.denied("back up the archive, which needs admin rights")),
            Self::Scan(query) => {
                v1::ScanRequest { start: query.start.clone(), end: query.end.clone(), ..Default::default() }
                    .check(caller)
            }
            Self::Fetch(query) => query.versions.iter().try_for_each(|version| caller.check(Read, &version.key)),
            Self::History(query) => caller.check(Read, &query.key),
        }
    }
}

impl Caller {
    pub(crate) fn redact_heat(&self, heat: &mut v1::HeatResponse) {
        heat.keys.retain(|one| self.may_read(&one.key));
        heat.samples.retain(|sample| self.may_read(&sample.key));
        heat.ranges.retain(|range| self.may_see(range));
    }

    pub(crate) fn redact_explanation(&self, explanation: &mut v1::ExplainResponse) {
        explanation.range.take_if(|range| !self.may_see(range));
    }

    /// Split keys are sampled from requests.
    pub(crate) fn redact_status(&self, status: &mut v1::NodeStatus) {
        // An import must be able to name the line of a key that is denied.
        status.accepts_sorted_imports &= self.rights.allows_range(ReadWrite, &[], &[]);
        for shard in &mut status.shards {
            shard.split_keys.retain(|split| self.may_read(&split.key));
        }
    }

    /// The bounds of a heat range are keys.
    fn may_see(&self, range: &v1::RangeHeat) -> bool {
        self.rights.allows_scan(&range.start, &range.end)
    }
}
