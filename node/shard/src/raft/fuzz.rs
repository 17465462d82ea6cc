//! The fuzz target for the Raft log. It takes any bytes, and panics on a finding.

#[cfg(test)]
#[path = "../../../../tests/fuzz/src/replay.rs"]
mod replay;

use std::fmt::Debug;

use bytes::Bytes;

use super::encoding;
use crate::command::Command;

/// An entry, a command, a membership, a vote and a log id each round-trip.
pub fn log_entry(input: &[u8]) {
    round_trip(input, encoding::decode_entry, encoding::encode_entry);
    round_trip(input, Command::decode, Command::encode);
    round_trip(input, encoding::decode_membership, encoding::encode_membership);
    round_trip(input, encoding::decode_vote, encoding::encode_vote);
    round_trip(input, encoding::decode_log_id, encoding::encode_log_id);
}

fn round_trip<T: Debug + PartialEq, E>(input: &[u8], decode: fn(Bytes) -> Result<T, E>, encode: fn(&T) -> Bytes) {
    if let Ok(value) = decode(Bytes::copy_from_slice(input)) {
        assert_eq!(decode(encode(&value)).ok(), Some(value));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_edited_log_entry_is_refused_or_round_trips() {
        super::replay::check("log-entry", super::log_entry);
    }
}
