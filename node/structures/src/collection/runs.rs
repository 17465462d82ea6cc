//! A *run* is one record of consecutive elements, encoded as items of subkey and value.

use bytes::Bytes;

use super::Item;
use crate::error::{Error, Result};
use crate::wire::take_len;

/// The size at which runs are cut.
pub(super) const RUN_BYTES: usize = 4 << 10;
/// A run may grow to this size, so that adding to a full one does not split off a tiny one.
pub(super) const MAX_RUN_BYTES: usize = RUN_BYTES * 3 / 2;

/// A subkey with its new value, or `None` to delete it.
pub(super) type Edit = (Bytes, Option<Bytes>);

fn take<'a>(run: &mut &'a [u8]) -> Result<&'a [u8]> {
    take_len(run).and_then(|len| run.split_off(..len)).ok_or(Error::CORRUPT)
}

pub(super) fn first_subkey(mut run: &[u8]) -> Result<&[u8]> {
    take(&mut run)
}

pub(super) fn find(run: &Bytes, subkey: &[u8]) -> Result<Option<Bytes>> {
    let mut rest = &run[..];
    while !rest.is_empty() {
        let (found, value) = (take(&mut rest)?, take(&mut rest)?);
        if found >= subkey {
            return Ok((found == subkey).then(|| run.slice_ref(value)));
        }
    }
    Ok(None)
}

/// Applies sorted edits to sorted elements.
pub(super) fn merge(elements: Vec<Item>, edits: impl Iterator<Item = Edit>) -> Vec<Item> {
    let mut merged = Vec::with_capacity(elements.len() + 1);
    let mut elements = elements.into_iter().peekable();
    for (subkey, value) in edits {
        merged.extend(std::iter::from_fn(|| elements.next_if(|element| element.0 < subkey)));
        elements.next_if(|element| element.0 == subkey);
        merged.extend(value.map(|value| (subkey, value)));
    }
    merged.extend(elements);
    merged
}

/// Cuts elements into runs. Only a run of one element exceeds [`MAX_RUN_BYTES`].
pub(super) fn split(mut elements: &[Item]) -> impl Iterator<Item = &[Item]> {
    std::iter::from_fn(move || {
        let fitting = |limit| {
            let sizes = elements.iter().scan(0, |total, (subkey, value)| {
                *total += subkey.len() + value.len() + 2;
                Some(*total)
            });
            sizes.take_while(|total| *total <= limit).count()
        };
        let len = if fitting(MAX_RUN_BYTES) == elements.len() { elements.len() } else { fitting(RUN_BYTES) };
        elements.split_off(..len.max(1))
    })
}
