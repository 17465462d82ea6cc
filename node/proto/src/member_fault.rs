//! Lookup and wording of the faults that a shard's leader reports.

use crate::v1::member_fault::Cause;
use crate::v1::{MemberFault, ShardStatus};

impl ShardStatus {
    /// Why a member cannot serve. Only the leader's status has faults.
    #[must_use]
    pub fn fault_of(&self, replica: u64) -> Option<&MemberFault> {
        self.faults.iter().find(|fault| fault.replica == replica)
    }
}

impl MemberFault {
    /// The rest of a sentence that starts with "the replica".
    #[must_use]
    pub fn description(&self) -> &'static str {
        match self.cause() {
            Cause::Unspecified => "cannot serve",
            Cause::Unreachable => "does not respond to its leader",
            Cause::Slow => "is too slow to keep up with its leader",
            Cause::DiskFull => "has a full disk",
            Cause::DiskFailed => "has a failed disk",
        }
    }
}
