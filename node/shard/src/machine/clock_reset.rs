//! The log command that sets a shard's clock back. It is separate because [`Command`](crate::command::Command) is exhaustive.
//!
//! The proposer has deleted every record that expired by the old clock. No write can store such a record, so that stays true for as
//! long as the shard has the same clock and the same keys, which the command checks. No later state needs to remember the old clock.

use bytes::Bytes;
use prost::Message;
use thermocline_proto::replica::v1 as wire;

use super::{Answer, Applied, Machine, ShardStore};
use crate::Role;
use crate::command::DecodeError;

pub(crate) fn encode(reset: wire::ClockReset) -> Bytes {
    wire::ClockResetCommand { reset: Some(reset) }.encode_to_vec().into()
}

pub(super) fn is_command(bytes: &[u8]) -> bool {
    /// Field 60, with a length.
    const TAG: [u8; 2] = [0xe2, 0x03];
    bytes.starts_with(&TAG)
}

pub(super) fn decode(bytes: Bytes) -> Result<wire::ClockReset, DecodeError> {
    Ok(wire::ClockResetCommand::decode(bytes)?.reset.unwrap_or_default())
}

impl<S: ShardStore> Machine<S> {
    /// The answer has a version above those of all earlier writes.
    pub(super) fn reset_clock(&mut self, index: u64, reset: wire::ClockReset) -> Applied {
        if self.role == Role::Witness {
            return Applied::Nothing;
        }
        let has_epoch = self.descriptor.as_ref().is_some_and(|descriptor| descriptor.epoch.0 == reset.epoch);
        if !has_epoch || self.jobs.frozen().is_some() {
            return Applied::Refused("the shard was split, merged or moved meanwhile".to_owned());
        }
        if !self.ledger.is_active() || self.ledger.header.clock_ms != reset.from_ms {
            return Applied::Refused("the shard's clock has changed meanwhile".to_owned());
        }
        let Some(version) = self.version(index, 0) else { return Applied::Writes(vec![Answer::VersionsExhausted]) };
        // 0 would deactivate the ledger.
        self.ledger.header.clock_ms = reset.to_ms.max(1);
        Applied::Writes(vec![Answer::Written { version }])
    }
}
