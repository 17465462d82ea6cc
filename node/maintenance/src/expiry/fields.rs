//! Runs the programs that reclaim the expired fields of hashes, or move their deadlines. Each is one batch, and an ordinary write.

use std::ops::RangeInclusive;

use bytes::Bytes;
use thermocline_kv::{ErrorKind, Isolation, KvError, Store};
use thermocline_proto::replica::v1 as wire;
use thermocline_structures::Program;
use thermocline_structures::field_expiry::{integer_replies, reclaim_program, shift_program};

/// Bounds the latches of one program.
const HASHES_PER_PROGRAM: usize = 64;

/// Reclaims the expired fields of these hashes. Each group of them gets at most `batches` programs, and `reclaimed` is called with a hash
/// and the number of fields that it has lost in one. Returns whether no expired field is left.
///
/// A corrupt hash fails the call, but only after the others have had their turn.
pub(crate) async fn reclaim(
    store: &Store,
    hashes: &[Bytes],
    batches: usize,
    mut reclaimed: impl FnMut(&Bytes, u64),
) -> Result<bool, KvError> {
    let (mut is_complete, mut failure) = (true, None);
    for group in hashes.chunks(HASHES_PER_PROGRAM) {
        let mut unfinished = group.to_vec();
        for _ in 0..batches {
            let replies = run(store, reclaim_program(&unfinished)).await?;
            for (key, reply) in std::mem::take(&mut unfinished).into_iter().zip(integer_replies(&replies)) {
                match reply {
                    Ok(0) => {}
                    Ok(fields) => {
                        reclaimed(&key, fields);
                        unfinished.push(key);
                    }
                    Err(cause) => failure = Some(failed(&key, &cause)),
                }
            }
            if unfinished.is_empty() {
                break;
            }
        }
        is_complete &= unfinished.is_empty();
    }
    failure.map_or(Ok(is_complete), Err)
}

/// Moves the deadlines within `times` of a hash's fields back by `by_ms`. Returns whether there was one.
pub(crate) async fn shift(
    store: &Store,
    key: &Bytes,
    times: &RangeInclusive<u64>,
    by_ms: u64,
) -> Result<bool, KvError> {
    let (mut rest, mut has_shifted) = (times.clone(), false);
    loop {
        let replies = run(store, shift_program(key, &rest, by_ms)).await?;
        match integer_replies(&replies).next().transpose().map_err(|cause| failed(key, &cause))? {
            None | Some(0) => return Ok(has_shifted),
            Some(next_ms) => (rest, has_shifted) = (next_ms..=*times.end(), true),
        }
    }
}

async fn run(store: &Store, program: Program) -> Result<Bytes, KvError> {
    let (keys, code) = program.into_parts();
    let program = wire::Program { keys, code, ..wire::Program::default() };
    Ok(Box::pin(store.run(program, Isolation::Atomic)).await?.unwrap_or_default())
}

fn failed(key: &Bytes, cause: &str) -> KvError {
    ErrorKind::Internal.error(format!("cannot change the fields of the hash {key:?}: {cause}"))
}
