//! Skips the structures that have no counterpart here, so that the records after them can be read.

use std::io::Read;

use super::input::Input;
use super::{Error, Result};

/// In the first byte of a metadata class: a server without its module may ignore it.
const MAY_IGNORE: u8 = 1;

/// Skips a module's data. Returns the name of its type, and the number of its values.
pub(super) fn module(input: &mut Input<impl Read>) -> Result<(String, u64)> {
    Ok((module_name(input.number()?), module_values(input)?))
}

/// Skips the metadata that modules attached to a key. Returns whether all of it may be ignored.
pub(super) fn key_metadata(input: &mut Input<impl Read>) -> Result<bool> {
    let mut may_ignore = true;
    for _ in 0..input.number()? {
        let [flags, _, _, _] = input.array()?;
        may_ignore &= flags & MAY_IGNORE != 0;
        module_values(input)?;
    }
    Ok(may_ignore)
}

/// Skips an array: its optional insert position, and each element's index, type and value.
pub(super) fn array(input: &mut Input<impl Read>) -> Result<()> {
    let count = input.number()?;
    if input.number()? != 0 {
        input.skip_numbers(1)?;
    }
    for _ in 0..count {
        input.skip_numbers(1)?;
        match input.number()? {
            0 | 3 => drop(input.string()?),
            1 | 2 => drop(input.bytes(8)?),
            _ => return Err(Error::Corrupt("array element")),
        }
    }
    Ok(())
}

/// Skips a stream's idempotency state: two settings, the recent ids of each producer, and two counters. Returns whether it has ids.
pub(super) fn idempotency_state(input: &mut Input<impl Read>) -> Result<bool> {
    let mut has_ids = false;
    input.skip_numbers(2)?;
    for _ in 0..input.number()? {
        let _producer = input.string()?;
        for _ in 0..input.number()? {
            let _id = input.string()?;
            input.skip_numbers(2)?;
            has_ids = true;
        }
    }
    input.skip_numbers(2)?;
    Ok(has_ids)
}

/// Skips a slot migration's name and its ranges of slots.
pub(super) fn slot_import(input: &mut Input<impl Read>) -> Result<()> {
    let _name = input.string()?;
    (0..input.number()?).try_for_each(|_| input.skip_numbers(2))
}

/// Skips a sequence of tagged integers, floats and strings, and returns their number.
fn module_values(input: &mut Input<impl Read>) -> Result<u64> {
    let mut count = 0;
    loop {
        match input.number()? {
            0 => return Ok(count),
            1 | 2 => input.skip_numbers(1)?,
            3 => drop(input.bytes(4)?),
            4 => drop(input.bytes(8)?),
            5 => drop(input.string()?),
            _ => return Err(Error::Corrupt("module data")),
        }
        count += 1;
    }
}

/// An id has nine characters of 6 bits, and a version of 10 bits.
fn module_name(id: u64) -> String {
    let alphabet = || ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['-', '_']);
    (0..9).rev().filter_map(|place| alphabet().nth((id >> (10 + 6 * place)) as usize % 64)).collect()
}
