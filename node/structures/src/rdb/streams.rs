//! Reads streams: listpack nodes of entries, then counters, then consumer groups.
//!
//! A node starts with field names that its entries can share. The ids of its entries are relative to the node's id.

use std::io::Read;

use bytes::Bytes;

use super::packed::Packed;
use super::value::ValueReader;
use super::{Dropped, Error, Result, Unsupported, check, skip, tag};
use crate::collection::Item;
use crate::portable::{Element, Type};
use crate::stream::{Consumer, Contents, Group, Pending, entry_item};

/// Bounds the memory of one entry, whose fields can take two bytes each in a node.
pub(super) const MAX_FIELDS: usize = 1 << 18;
pub(super) const MAX_NAME_BYTES: usize = 1015;
/// The memory of a group or a consumer, without its name.
const STATE_BYTES: u64 = 256;
/// The memory of a pending entry. It takes at least 41 bytes of a payload.
const PENDING_BYTES: u64 = (size_of::<Delivery>() + size_of::<u32>()) as u64;
const UNOWNED: u32 = u32::MAX;
const DELETED: u8 = 1;
pub(super) const SHARES_FIELDS: u8 = 2;

/// The entries read so far.
#[derive(Default)]
struct Extent {
    length: u64,
    first_id: u128,
    last_id: u128,
}

impl Extent {
    fn add(&mut self, id: u128) -> Result<()> {
        check(id > self.last_id, "order of stream entries")?;
        *self =
            Self { length: self.length + 1, first_id: if self.length == 0 { id } else { self.first_id }, last_id: id };
        Ok(())
    }

    /// The number of entries up to `id`, if it follows from the bounds. The first encoding does not store it for groups.
    fn entries_through(&self, id: u128, last_added_id: u128) -> Option<u64> {
        if self.length == 0 || id == last_added_id {
            Some(self.length)
        } else {
            (id <= self.first_id).then(|| u64::from(id == self.first_id))
        }
    }
}

/// The id of a pending entry, the time of its last delivery, and the number of deliveries.
type Delivery = (u128, u64, u64);

/// The pending entries of a group, in little memory.
struct PendingList {
    /// By ascending id.
    entries: Vec<Delivery>,
    /// For each entry, the index of its owner in `names`.
    owners: Vec<u32>,
    names: Vec<Bytes>,
}

impl PendingList {
    /// Gives an entry to the consumer that is added to `names` next. `None` if it is unknown, or has an owner.
    fn assign(&mut self, id: u128) -> Option<()> {
        let at = self.entries.binary_search_by_key(&id, |entry| entry.0).ok()?;
        let owner = self.owners.get_mut(at).filter(|owner| **owner == UNOWNED)?;
        *owner = u32::try_from(self.names.len()).ok()?;
        Some(())
    }

    fn expand(&self) -> impl Iterator<Item = Pending> + Clone {
        self.entries.iter().zip(&self.owners).map(move |(&(id, delivered_ms, deliveries), &owner)| {
            let consumer = self.names.get(owner as usize).cloned().unwrap_or_default();
            Pending { id, consumer, delivered_ms, deliveries }
        })
    }
}

impl<R: Read> ValueReader<'_, R> {
    /// Passes on the items of a stream, the entries first.
    pub(super) fn stream(&mut self, encoding: u8) -> Result<()> {
        let mut extent = Extent::default();
        for _ in 0..self.input.number()? {
            let base = <[u8; 16]>::try_from(self.input.string()?.as_ref()).map_err(|_| Error::Corrupt("stream id"))?;
            if let Some(node) = self.unpack(Packed::listpack)? {
                self.node(u128::from_be_bytes(base), node, &mut extent)?;
            }
        }
        let stored_length = self.input.number()?;
        let mut contents = Contents { last_id: self.id()?, entries_added: extent.length, ..Contents::default() };
        if encoding != tag::STREAM_1 {
            let _first_id = self.id()?;
            (contents.max_deleted_id, contents.entries_added) = (self.id()?, self.input.number()?);
        }
        let mut lists = Vec::new();
        for _ in 0..self.input.number()? {
            let (name, last_id) = (self.name()?, self.id()?);
            let entries_read = match encoding {
                tag::STREAM_1 => extent.entries_through(last_id, contents.last_id),
                _ => Some(self.input.number()?).filter(|count| count.cast_signed() >= 0),
            };
            let (consumers, pending) = self.deliveries(encoding)?;
            contents.groups.push(Group { name, last_id, entries_read, consumers, pending: Vec::new() });
            lists.push(pending);
        }
        if encoding >= tag::REDIS_STREAM_4 && skip::idempotency_state(self.input)? {
            self.input.dropped.push(Dropped::IdempotencyIds);
        }
        if self.input.unsupported.is_some() {
            return Ok(());
        }
        check(stored_length == extent.length || !self.context.checks_stream_length, "stream length")?;
        check(contents.entries_added.cast_signed() >= 0, "stream length")?;
        check(extent.last_id <= contents.last_id, "last stream id")?;
        for item in contents.state_items(extent.length, extent.first_id, lists.iter().map(PendingList::expand)) {
            self.item(item)?;
        }
        Ok(())
    }

    fn node(&mut self, base: u128, mut node: Packed, extent: &mut Extent) -> Result<()> {
        let (_live, _deleted) = (node.string()?, node.string()?);
        let Some(shared) = self.fields(&mut node, 1)? else { return Ok(()) };
        check(node.integer::<u8>()? == 0, "stream node")?;
        let (ms, sequence) = split(base);
        while node.more() {
            let flags: u8 = node.integer()?;
            let id = join(ms.wrapping_add_signed(node.integer()?), sequence.wrapping_add_signed(node.integer()?));
            let fields = if flags & SHARES_FIELDS == 0 {
                let Some(fields) = self.fields(&mut node, 2)? else { return Ok(()) };
                fields
            } else {
                shared.iter().flat_map(|name| [Ok(name.clone()), node.string()]).collect::<Result<_>>()?
            };
            let _back_count = node.string()?;
            if flags & DELETED == 0 && self.input.unsupported.is_none() {
                check(!fields.is_empty(), "stream entry")?;
                extent.add(id)?;
                self.item(entry_item(id, &fields))?;
            }
        }
        Ok(())
    }

    /// Reads a number of fields, and `width` strings for each. `None` if there are too many.
    fn fields(&mut self, node: &mut Packed, width: usize) -> Result<Option<Vec<Bytes>>> {
        let count: usize = node.integer()?;
        if count > MAX_FIELDS {
            self.input.unsupported = Some(Unsupported::WideEntry);
            return Ok(None);
        }
        (0..count * width).map(|_| node.string()).collect::<Result<_>>().map(Some)
    }

    /// Reads a group's pending entries, and then its consumers, each with the ids that it owns.
    ///
    /// The ids that `XNACK` has released come last. They go to a consumer with the empty name, from which any other can claim them.
    fn deliveries(&mut self, encoding: u8) -> Result<(Vec<Consumer>, PendingList)> {
        let (mut entries, mut consumers) = (Vec::<Delivery>::new(), Vec::new());
        for _ in 0..self.input.number()? {
            self.input.reserve(if self.context.has_v2_budget { STATE_BYTES } else { PENDING_BYTES })?;
            let id = u128::from_be_bytes(self.input.array()?);
            entries.push((id, self.input.time_ms()?.unwrap_or(0), self.input.number()?));
        }
        entries.shrink_to_fit();
        entries.sort_unstable();
        check(entries.is_sorted_by(|a, b| a.0 < b.0), "pending entry")?;
        let mut pending = PendingList { owners: vec![UNOWNED; entries.len()], entries, names: Vec::new() };
        for _ in 0..self.input.number()? {
            let (name, seen_ms) = (self.name()?, self.input.time_ms()?.unwrap_or(0));
            let active_ms = if encoding >= tag::STREAM_3 { self.input.time_ms()? } else { Some(seen_ms) };
            self.owned_ids(&mut pending, name.clone())?;
            consumers.push(Consumer { name, seen_ms, active_ms });
        }
        if encoding >= tag::REDIS_STREAM_5 {
            self.owned_ids(&mut pending, Bytes::new())?;
        }
        check(!pending.owners.contains(&UNOWNED), "pending entry")?;
        Ok((consumers, pending))
    }

    fn owned_ids(&mut self, pending: &mut PendingList, consumer: Bytes) -> Result<()> {
        for _ in 0..self.input.number()? {
            if self.context.has_v2_budget {
                self.input.reserve(consumer.len() as u64)?;
            }
            pending.assign(u128::from_be_bytes(self.input.array()?)).ok_or(Error::Corrupt("pending entry"))?;
        }
        pending.names.push(consumer);
        Ok(())
    }

    /// The name of a group or a consumer.
    fn name(&mut self) -> Result<Bytes> {
        self.input.reserve(STATE_BYTES)?;
        let name = self.input.string()?;
        if name.len() > MAX_NAME_BYTES {
            self.input.unsupported = Some(Unsupported::LongName);
        }
        Ok(name)
    }

    fn id(&mut self) -> Result<u128> {
        Ok(join(self.input.number()?, self.input.number()?))
    }

    fn item(&mut self, (name, value): Item) -> Result<()> {
        self.emit(Type::Stream, Element { name, value, ..Element::default() })
    }
}

pub(super) const fn split(id: u128) -> (u64, u64) {
    ((id >> 64) as u64, id as u64)
}

const fn join(ms: u64, sequence: u64) -> u128 {
    (ms as u128) << 64 | sequence as u128
}
