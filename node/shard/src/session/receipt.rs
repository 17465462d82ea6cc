//! A receipt is the outcome of a write, in the form that logs and sessions keep.

use bytes::Bytes;
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::Obstacle;
use thermocline_proto::replica::v1::outcome::Kind as Outcome;
pub(crate) use thermocline_proto::replica::v1::receipt::Kind as Receipt;

/// The attempt was not applied, and never will be.
pub(crate) const FENCED: Receipt = Receipt::Obstacle(Obstacle::Aborted as i32);
/// The attempt may have been applied, and its outcome is not kept.
pub(crate) const EXPIRED: Receipt = Receipt::Obstacle(Obstacle::SessionExpired as i32);
/// Leaves room for a pop of the largest element.
const MAX_REPLY_BYTES: usize = MAX_VALUE_BYTES + (64 << 10);
/// The smallest node admits a prepare of two of the largest values. A reply must not take its transaction beyond that.
const MAX_STAGED_BYTES: usize = 2 * MAX_VALUE_BYTES - (1 << 20);
/// A reply up to this size is staged with changes of any size.
const SHORT_REPLY_BYTES: usize = 64 << 10;
const OK: &[u8] = b"+OK\r\n";

/// `None` if an operation with this outcome had no effect.
pub(crate) fn of(outcome: &Outcome) -> Option<Receipt> {
    Some(match outcome {
        Outcome::Done(version) => Receipt::Done(*version),
        Outcome::Prepared(version) => Receipt::Prepared(*version),
        Outcome::Reply(reply) if reply.len() > MAX_REPLY_BYTES => EXPIRED,
        Outcome::Reply(reply) if reply.chunks(OK.len()).all(|chunk| chunk == OK) => {
            Receipt::Oks((reply.len() / OK.len()) as u32)
        }
        Outcome::Reply(reply) => Receipt::Reply(reply.clone()),
        _ => return None,
    })
}

/// The inverse of [`of`].
pub(crate) fn outcome_of(receipt: Receipt) -> Outcome {
    match receipt {
        Receipt::Done(version) => Outcome::Done(version),
        Receipt::Prepared(version) => Outcome::Prepared(version),
        Receipt::Oks(count) => Outcome::Reply(OK.repeat(count as usize).into()),
        Receipt::Reply(reply) => Outcome::Reply(reply),
        Receipt::Obstacle(obstacle) => Outcome::Obstacle(obstacle),
        Receipt::StoredBytes(_) => outcome_of(EXPIRED),
    }
}

/// The receipt that a transaction with `update_bytes` leaves in the shard of `key` if it commits.
#[doc(hidden)]
#[must_use]
pub fn staged_receipt(
    key: Bytes,
    attempt: wire::AttemptId,
    outcome: &Outcome,
    update_bytes: usize,
) -> wire::StagedReceipt {
    let room = MAX_STAGED_BYTES.saturating_sub(update_bytes).max(SHORT_REPLY_BYTES);
    let kind = of(outcome).map(|receipt| if receipt.encoded_len() > room { EXPIRED } else { receipt });
    wire::StagedReceipt { key, attempt: Some(attempt), receipt: Some(wire::Receipt { kind }) }
}
