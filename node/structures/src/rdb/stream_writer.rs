//! Encodes a stream from its stored items, in memory that grows only with the number of its groups and consumers.
//!
//! The encoding counts its nodes before the first one, and lists the pending ids a second time, by consumer. Both go through
//! scratch space. The items arrive as metadata, consumers, entries, groups and pending entries.

use std::collections::BTreeMap;
use std::io::{self, Chain, Cursor, Read, Seek, SeekFrom, Write};

use bytes::{BufMut, Bytes};

use super::output::{Listpack, put_count, put_number, put_string, put_time};
use super::streams::{SHARES_FIELDS, split};
use super::{Error, Result, Version, check, tag};
use crate::portable::Element;
use crate::stream::{ConsumerState, GroupState, Id, Metadata, Part};

/// A node is closed at either limit, which are the defaults of Redis.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 64 << 10;
/// The pending ids that are sorted by consumer at once.
const BATCH_IDS: usize = 1 << 15;
const ID_BYTES: u64 = size_of::<Id>() as u64;
const CORRUPT: Error = Error::Corrupt("stream");

/// A stream in the oldest encoding that holds all of its state.
pub struct EncodedStream<S> {
    /// The version that it needs.
    pub version: Version,
    pub(super) tag: u8,
    pub(super) body: Chain<Cursor<Vec<u8>>, S>,
}

/// Encodes items that are sorted by name. `scratch` creates an empty file or buffer.
///
/// # Errors
/// [`Error::Corrupt`] if the items contradict each other, and [`Error::Io`] if reading them or the scratch space fails.
pub fn encode_stream<S: Read + Write + Seek>(
    items: impl Iterator<Item = io::Result<Element>>,
    scratch: impl Fn() -> S,
) -> Result<EncodedStream<S>> {
    let mut writer = StreamWriter { items, next: None, buffer: Vec::new(), body: scratch(), owned_ids: scratch() };
    writer.advance()?;
    let Some(Part::Metadata(metadata)) = writer.next else { return Err(CORRUPT) };
    writer.advance()?;
    let (mut consumers, nodes, groups) = (writer.consumers()?, writer.nodes()?, writer.groups()?);

    let (tag, version) = if consumers.values().flatten().any(|consumer| consumer.active_ms != Some(consumer.seen_ms)) {
        (tag::STREAM_3, Version::Redis7_2)
    } else if !groups.is_empty() || metadata.max_deleted_id != 0 || metadata.entries_added != metadata.length {
        (tag::STREAM_2, Version::Redis7_0)
    } else {
        (tag::STREAM_1, Version::Redis5)
    };
    put_counters(&mut writer.buffer, tag, &metadata, nodes.first_id.unwrap_or(0));
    put_count(&mut writer.buffer, groups.len());
    for group in &groups {
        writer.group(tag, group, &consumers.remove(&group.number).unwrap_or_default())?;
    }
    check(writer.next.is_none() && consumers.is_empty() && nodes.entries == metadata.length, "stream")?;

    writer.write_buffer(0)?;
    writer.body.rewind()?;
    let mut count = Vec::new();
    put_number(&mut count, nodes.count);
    let version = if nodes.need_valkey_9 { Version::Valkey9 } else { version };
    Ok(EncodedStream { version, tag, body: Cursor::new(count).chain(writer.body) })
}

/// The nodes that were written.
#[derive(Default)]
struct Nodes {
    count: u64,
    entries: u64,
    first_id: Option<Id>,
    need_valkey_9: bool,
}

struct StreamWriter<I, S> {
    items: I,
    next: Option<Part>,
    /// The end of the body.
    buffer: Vec<u8>,
    body: S,
    /// The pending ids of the current group, ordered by consumer.
    owned_ids: S,
}

impl<I: Iterator<Item = io::Result<Element>>, S: Read + Write + Seek> StreamWriter<I, S> {
    fn advance(&mut self) -> Result<()> {
        let item = self.items.next().transpose()?;
        self.next = item.map(|item| Part::decode((item.name, item.value)).ok_or(CORRUPT)).transpose()?;
        Ok(self.write_buffer(BUFFER_BYTES)?)
    }

    fn write_buffer(&mut self, min_bytes: usize) -> io::Result<()> {
        if self.buffer.len() >= min_bytes {
            self.body.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// The consumers of each group, by its number.
    fn consumers(&mut self) -> Result<BTreeMap<u64, Vec<ConsumerState>>> {
        let mut consumers = BTreeMap::<_, Vec<_>>::new();
        while let Some(Part::Consumer(group, consumer)) = &self.next {
            consumers.entry(*group).or_default().push(consumer.clone());
            self.advance()?;
        }
        Ok(consumers)
    }

    fn nodes(&mut self) -> Result<Nodes> {
        let (mut nodes, mut entries, mut bytes) = (Nodes::default(), Vec::new(), 0);
        while let Some(Part::Entry(id, fields)) = &mut self.next {
            check(!fields.is_empty(), "stream entry")?;
            nodes.first_id.get_or_insert(*id);
            bytes += fields.iter().map(|field| field.len() + 2).sum::<usize>();
            entries.push((*id, std::mem::take(fields)));
            self.advance()?;
            if entries.len() == NODE_ENTRIES || bytes >= NODE_BYTES || !matches!(self.next, Some(Part::Entry(..))) {
                nodes.count += 1;
                nodes.entries += entries.len() as u64;
                nodes.need_valkey_9 |= put_node(&mut self.buffer, &entries);
                entries.clear();
                bytes = 0;
            }
        }
        Ok(nodes)
    }

    /// The groups in the order of their pending entries.
    fn groups(&mut self) -> Result<Vec<GroupState>> {
        let mut groups = Vec::new();
        while let Some(Part::Group(group)) = &self.next {
            groups.push(group.clone());
            self.advance()?;
        }
        groups.sort_by_key(|group| group.number);
        Ok(groups)
    }

    fn group(&mut self, encoding: u8, group: &GroupState, consumers: &[ConsumerState]) -> Result<()> {
        put_string(&mut self.buffer, &group.name);
        put_id(&mut self.buffer, group.last_id);
        put_number(&mut self.buffer, group.entries_read.unwrap_or(u64::MAX));
        self.pending_entries(group, consumers)?;
        put_count(&mut self.buffer, consumers.len());
        self.owned_ids.rewind()?;
        for consumer in consumers {
            put_string(&mut self.buffer, &consumer.name);
            put_time(&mut self.buffer, Some(consumer.seen_ms));
            if encoding == tag::STREAM_3 {
                put_time(&mut self.buffer, consumer.active_ms);
            }
            put_number(&mut self.buffer, consumer.backlog.count);
            self.write_buffer(0)?;
            io::copy(&mut (&mut self.owned_ids).take(consumer.backlog.count * ID_BYTES), &mut self.body)?;
        }
        Ok(())
    }

    /// Also fills `owned_ids`, in which each consumer has as many slots as it counts pending entries.
    fn pending_entries(&mut self, group: &GroupState, consumers: &[ConsumerState]) -> Result<()> {
        let (mut free_slots, mut total) = (BTreeMap::new(), 0u64);
        for consumer in consumers {
            let first = total;
            total = total.checked_add(consumer.backlog.count).ok_or(CORRUPT)?;
            free_slots.insert(&consumer.name, first..total);
        }
        check(total == group.backlog.count && u32::try_from(total).is_ok(), "pending count")?;
        put_number(&mut self.buffer, total);
        let mut batch = Vec::new();
        for _ in 0..total {
            let Some(Part::Pending(number, entry)) = &self.next else { return Err(CORRUPT) };
            let slot = free_slots.get_mut(&entry.consumer).and_then(Iterator::next);
            batch.push((slot.filter(|_| *number == group.number).ok_or(CORRUPT)?, entry.id));
            self.buffer.put_u128(entry.id);
            put_time(&mut self.buffer, Some(entry.delivered_ms));
            put_number(&mut self.buffer, entry.deliveries);
            self.advance()?;
            if batch.len() == BATCH_IDS {
                self.place(&mut batch)?;
            }
        }
        Ok(self.place(&mut batch)?)
    }

    /// Moves a batch of ids into their slots, with one write for each run of slots.
    fn place(&mut self, batch: &mut Vec<(u64, Id)>) -> io::Result<()> {
        batch.sort_unstable();
        for run in batch.chunk_by(|(slot, _), (next, _)| slot + 1 == *next) {
            self.owned_ids.seek(SeekFrom::Start(run.first().map_or(0, |(slot, _)| slot * ID_BYTES)))?;
            self.owned_ids.write_all(&run.iter().flat_map(|(_, id)| id.to_be_bytes()).collect::<Vec<_>>())?;
        }
        batch.clear();
        Ok(())
    }
}

/// Returns whether the node [needs Valkey 9](Listpack::needs_valkey_9).
fn put_node(out: &mut Vec<u8>, entries: &[(Id, Vec<Bytes>)]) -> bool {
    let Some((base, first)) = entries.first() else { return false };
    let (shared, (base_ms, base_sequence)) = (first.iter().step_by(2), split(*base));
    let mut node = Listpack::default();
    node.integer(entries.len() as i64);
    node.integer(0);
    node.integer(shared.len() as i64);
    shared.clone().for_each(|name| node.string(name));
    node.integer(0);
    for (id, fields) in entries {
        let (shares_fields, count) = (fields.iter().step_by(2).eq(shared.clone()), fields.len() as i64 / 2);
        let (ms, sequence) = split(*id);
        node.integer(if shares_fields { SHARES_FIELDS.into() } else { 0 });
        node.integer(ms.wrapping_sub(base_ms).cast_signed());
        node.integer(sequence.wrapping_sub(base_sequence).cast_signed());
        // An entry ends with the number of its listpack elements, for reading backwards.
        if shares_fields {
            fields.iter().skip(1).step_by(2).for_each(|value| node.string(value));
            node.integer(3 + count);
        } else {
            node.integer(count);
            fields.iter().for_each(|string| node.string(string));
            node.integer(4 + 2 * count);
        }
    }
    put_string(out, &base.to_be_bytes());
    let needs_valkey_9 = node.needs_valkey_9;
    node.finish(out);
    needs_valkey_9
}

fn put_counters(out: &mut Vec<u8>, encoding: u8, metadata: &Metadata, first_id: Id) {
    put_number(out, metadata.length);
    put_id(out, metadata.last_id);
    if encoding != tag::STREAM_1 {
        put_id(out, first_id);
        put_id(out, metadata.max_deleted_id);
        put_number(out, metadata.entries_added);
    }
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    let (ms, sequence) = split(id);
    put_number(out, ms);
    put_number(out, sequence);
}
