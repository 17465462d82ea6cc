//! HyperLogLog commands. A sketch is a string in Redis's format, so it moves between servers by `GET` and `SET`.

mod encoding;
mod sketch;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use self::sketch::{REGISTERS, Sketch};
use super::strings::load_unless_large;
use crate::args::Args;
use crate::command::{Command, adds, read};
use crate::error::Result;
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply};

pub(super) const COMMANDS: &[Command] = &[
    adds("pfadd", -2, pfadd),
    read("pfcount", -2, |tx, args| Ok(Reply::count(union(tx, args.rest)?.estimate())))
        .keys_to(-1)
        .differs("Does not cache the count in the value."),
    adds("pfmerge", -2, pfmerge).keys_to(-1),
];

fn load(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<Entry>> {
    load_unless_large(tx, key, Some(encoding::NOT_A_SKETCH))
}

fn union(tx: &mut Transaction<'_>, keys: &[Bytes]) -> Result<Sketch> {
    let mut union = Sketch::default();
    for key in keys {
        tx.charge(0, REGISTERS)?;
        if let Some(entry) = tx.transient(|tx| load(tx, key))? {
            union.merge(&encoding::decode(&entry.value)?);
        }
    }
    Ok(union)
}

fn save(tx: &mut Transaction<'_>, key: &Bytes, sketch: &Sketch, previous: Option<&Entry>) -> Result<()> {
    let expires_at_ms = previous.map_or(0, |entry| entry.expires_at_ms);
    tx.put(key, Entry::new(Kind::Plain, encoding::encode(sketch), expires_at_ms))
}

fn pfadd(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    tx.charge(args.rest.len(), REGISTERS)?;
    let previous = load(tx, key)?;
    let mut sketch = previous.as_ref().map(|entry| encoding::decode(&entry.value)).transpose()?.unwrap_or_default();
    let mut changed = previous.is_none();
    for element in args.rest {
        changed |= sketch.insert(element);
    }
    if changed {
        save(tx, key, &sketch, previous.as_ref())?;
    }
    Ok(Reply::count(changed))
}

fn pfmerge(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (sketch, destination) = (union(tx, args.rest)?, args.bytes()?);
    let previous = tx.metadata(destination)?;
    save(tx, destination, &sketch, previous.as_ref())?;
    Ok(Reply::OK)
}
