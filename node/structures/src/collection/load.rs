//! Stores a collection that does not fit in memory, from elements that can be read several times.
//!
//! Each element is written as it comes, which is right unless two of them share a record. Earlier passes find those, and they are
//! inserted last, like any new member.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::builder::Builder;
use super::elements::numbered;
use super::fields::{VOLATILE, stamped};
use super::{Collection, Position, Score, encode_items, list, members, ordered, sorted, timeline};
use crate::error::{Error, Result, ensure};
use crate::field_expiry::Deadlines;
use crate::layout::Type;
use crate::mix::hash;
use crate::portable::Element;
use crate::transaction::Transaction;

/// The digests that one pass keeps in memory.
const MAX_DIGESTS: usize = if cfg!(test) { 1 << 14 } else { 1 << 22 };

type Sink<'a> = &'a mut dyn FnMut(&mut Transaction<'_>, Element) -> Result<()>;
/// Passes the same elements to a sink at each call.
type Source<'a> = &'a dyn Fn(&mut Transaction<'_>, Sink<'_>) -> Result<()>;

impl Collection {
    /// Whether the key can have element records.
    pub(crate) fn can_load(tx: &Transaction<'_>, name: &Bytes) -> bool {
        tx.is_v3() && Self::empty(tx, name, Type::List).can_spill(tx)
    }

    /// Replaces the value at `name`. Returns `false` if a member occurs twice, and the command must fail then.
    pub(crate) fn load(
        tx: &mut Transaction<'_>,
        name: &Bytes,
        of: Type,
        expires_at_ms: u64,
        source: Source<'_>,
    ) -> Result<bool> {
        let mut collection = Self { expires_at_ms, ..Self::empty(tx, name, of) };
        let are_distinct = collection.bulk(tx, |collection, tx| {
            // Stages before the passes, which would otherwise be repeated.
            tx.require_staging(&collection.key)?;
            for element in collection.load_unshared(tx, source)? {
                let is_new = match of {
                    Type::Hash => collection.insert_field(tx, element)?,
                    Type::SortedSet => collection.insert(tx, &element.name, Score::new(element.score).encode())?,
                    _ => collection.insert(tx, &element.name, element.value)?,
                };
                if !is_new {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        if are_distinct {
            collection.save(tx)?;
        }
        Ok(are_distinct)
    }

    /// Writes a new generation, and returns the elements that it has left out.
    fn load_unshared(&mut self, tx: &mut Transaction<'_>, source: Source<'_>) -> Result<Vec<Element>> {
        let (of, mut header, mut deferred) = (self.of(), self.header, Vec::new());
        let shared = if matches!(of, Type::List | Type::Stream) { BTreeSet::new() } else { shared(tx, of, source)? };
        self.build(tx, of == Type::List, |tx, builder| {
            let mut deadlines = Vec::new();
            source(tx, &mut |tx, element| {
                if element.has_expired(tx.now_ms.unsigned_abs()) {
                    return Ok(());
                }
                if !shared.is_empty() && digests(of, &element).any(|digest| shared.contains(&digest)) {
                    tx.hold(1, element.name.len() + element.value.len())?;
                    deferred.push(element);
                    return Ok(());
                }
                let position = header.first + header.len as u64;
                header.len += 1;
                let Element { name, value, score, expires_at_ms } = element;
                match of {
                    Type::List => builder.push(tx, &numbered(list::TAG, position), &name),
                    Type::Stream => {
                        ensure(name.len() <= ordered::MAX_NAME_BYTES, Error::CORRUPT)?;
                        builder.push(tx, &ordered::subkey(&name), &value)
                    }
                    Type::Hash if expires_at_ms != 0 => {
                        header.deadlines = Some(Deadlines::with_field(header.deadlines, expires_at_ms));
                        deadlines.push(expires_at_ms);
                        push_volatile(tx, builder, &name, &value, expires_at_ms)
                    }
                    Type::Hash | Type::Set => push_member(tx, builder, name, value),
                    Type::SortedSet => {
                        let position = Position { score: Score::new(score), member: name };
                        header.scores = position.score.widen(header.scores);
                        builder.push(tx, &position.subkey(), &position.sole_index_value())?;
                        push_member(tx, builder, position.member, position.score.encode())
                    }
                }
            })?;
            push_counts(tx, builder, deadlines)
        })?;
        (self.header.len, self.header.scores, self.header.deadlines) = (header.len, header.scores, header.deadlines);
        Ok(deferred)
    }
}

fn push_member(tx: &mut Transaction<'_>, builder: &mut Builder, name: Bytes, value: Bytes) -> Result<()> {
    builder.push(tx, &members::subkey(&name), &encode_items(Vec::new(), &[(name, value)]))
}

fn push_volatile(
    tx: &mut Transaction<'_>,
    builder: &mut Builder,
    name: &Bytes,
    value: &[u8],
    at_ms: u64,
) -> Result<()> {
    let bucket = members::bucket_of(name);
    builder.push(tx, &timeline::index_subkey(at_ms, bucket), &[])?;
    builder.push(
        tx,
        &numbered(members::TAG, VOLATILE | bucket),
        &encode_items(Vec::new(), &[stamped(name, value, at_ms)]),
    )
}

fn push_counts(tx: &mut Transaction<'_>, builder: &mut Builder, mut deadlines: Vec<u64>) -> Result<()> {
    deadlines.sort_unstable();
    for slot in deadlines.chunk_by(|a, b| a / timeline::SLOT_MS == b / timeline::SLOT_MS) {
        let counts: Vec<_> = slot.chunk_by(u64::eq).filter_map(|same| Some((*same.first()?, same.len()))).collect();
        if let Some((at_ms, value)) = slot.first().zip(timeline::encode_counts(&counts)) {
            builder.push(tx, &numbered(timeline::COUNTS_TAG, at_ms / timeline::SLOT_MS), &value)?;
        }
    }
    Ok(())
}

/// Hashes of the subkeys that a member may share with another.
fn digests(of: Type, element: &Element) -> impl Iterator<Item = u64> {
    let is_long = of == Type::SortedSet && element.name.len() >= sorted::PREFIX_BYTES;
    let index = is_long.then(|| Position { score: Score::new(element.score), member: element.name.clone() }.subkey());
    [hash(&members::subkey(&element.name))].into_iter().chain(index.map(|subkey| hash(&subkey)))
}

/// The digests that occur more than once. Each pass covers a range of them, which it narrows until they fit in memory.
fn shared(tx: &mut Transaction<'_>, of: Type, source: Source<'_>) -> Result<BTreeSet<u64>> {
    let (mut shared, mut next) = (BTreeSet::new(), Some(0));
    while let Some(first) = next {
        let (mut last, mut seen) = (u64::MAX, Vec::new());
        source(tx, &mut |tx, element| {
            seen.extend(digests(of, &element).filter(|digest| (first..=last).contains(digest)));
            if seen.len() + 2 > MAX_DIGESTS {
                move_repeats(tx, &mut seen, &mut shared)?;
                if let Some(median) = seen.get(MAX_DIGESTS / 2) {
                    last = *median;
                    seen.truncate(MAX_DIGESTS / 2 + 1);
                }
            }
            Ok(())
        })?;
        move_repeats(tx, &mut seen, &mut shared)?;
        next = last.checked_add(1);
    }
    Ok(shared)
}

/// Leaves `seen` sorted and distinct.
fn move_repeats(tx: &mut Transaction<'_>, seen: &mut Vec<u64>, shared: &mut BTreeSet<u64>) -> Result<()> {
    seen.sort_unstable();
    for run in seen.chunk_by(u64::eq) {
        if let [digest, _, ..] = run {
            tx.hold(1, 0)?;
            shared.insert(*digest);
        }
    }
    seen.dedup();
    Ok(())
}
