//! The names and values of a stream's items. See `docs/internals/redis-format.md`.

use bytes::{Buf, BufMut, Bytes};

use super::Pending;
use crate::collection::{Item, MAX_NAME_BYTES};
use crate::wire::{leading_u64, put_bytes, take_bytes};

/// The id of an entry: milliseconds in the high half, and a sequence number in the low half.
pub(crate) type Id = u128;

pub(super) const METADATA: u8 = b'a';
pub(super) const CONSUMER: u8 = b'c';
pub(super) const ENTRY: u8 = b'e';
pub(super) const GROUP: u8 = b'g';
pub(super) const PENDING: u8 = b'p';
/// The longest name of a group or consumer. It leaves room for a tag and a group's number.
pub(super) const MAX_LABEL_BYTES: usize = MAX_NAME_BYTES - 9;
/// Encodes an absent counter or time.
const NONE: u64 = u64::MAX;

pub(crate) fn entry_name(id: Id) -> Vec<u8> {
    [&[ENTRY][..], &id.to_be_bytes()].concat()
}

pub(super) fn group_name(group: &[u8]) -> Vec<u8> {
    [&[GROUP], group].concat()
}

pub(super) fn consumer_name(group: u64, consumer: &[u8]) -> Vec<u8> {
    [&[CONSUMER][..], &group.to_be_bytes(), consumer].concat()
}

pub(super) fn pending_name(group: u64, id: Id) -> Vec<u8> {
    [&[PENDING][..], &group.to_be_bytes(), &id.to_be_bytes()].concat()
}

/// The first name after `name`.
pub(super) fn successor(mut name: Vec<u8>) -> Vec<u8> {
    name.push(0);
    name
}

/// The id in the name of an entry or of a pending entry.
pub(super) fn id_in(name: &[u8]) -> Option<Id> {
    name.last_chunk().copied().map(Id::from_be_bytes)
}

pub(crate) fn entry_item(id: Id, fields: &[Bytes]) -> Item {
    let mut out = Vec::with_capacity(fields.iter().map(|field| field.len() + 4).sum());
    fields.iter().for_each(|field| put_bytes(&mut out, field));
    (entry_name(id).into(), out.into())
}

pub(super) fn decode_fields(mut value: Bytes) -> Option<Vec<Bytes>> {
    let mut fields = Vec::new();
    while !value.is_empty() {
        fields.extend([take_bytes(&mut value)?, take_bytes(&mut value)?]);
    }
    Some(fields)
}

fn optional(number: u64) -> Option<u64> {
    (number != NONE).then_some(number)
}

/// A decoded item. Consumers and pending entries come with the number of their group.
pub(crate) enum Part {
    Metadata(Metadata),
    Consumer(u64, ConsumerState),
    Entry(Id, Vec<Bytes>),
    Group(GroupState),
    Pending(u64, Pending),
}

impl Part {
    pub(crate) fn decode(item: Item) -> Option<Self> {
        Some(match item.0.split_first().map(|(tag, rest)| (*tag, leading_u64(rest)))? {
            (METADATA, _) => Self::Metadata(Metadata::decode(item.1)?),
            (CONSUMER, Some(group)) => Self::Consumer(group, ConsumerState::decode(item)?),
            (ENTRY, _) => Self::Entry(id_in(&item.0)?, decode_fields(item.1)?),
            (GROUP, _) => Self::Group(GroupState::decode(item)?),
            (PENDING, Some(group)) => Self::Pending(group, Pending::decode(item)?),
            _ => return None,
        })
    }
}

/// The item that every stream has, even one without entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub length: u64,
    /// The id of the oldest entry, or 0. Scans start there, past the tombstones of trimmed entries.
    pub first_id: Id,
    /// New entries must exceed it. Its own entry may be gone.
    pub last_id: Id,
    /// The largest id that `XDEL` has removed.
    pub max_deleted_id: Id,
    pub entries_added: u64,
    pub next_group: u64,
}

impl Metadata {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(size_of::<Self>());
        out.put_u64(self.length);
        out.put_u128(self.first_id);
        out.put_u128(self.last_id);
        out.put_u128(self.max_deleted_id);
        out.put_u64(self.entries_added);
        out.put_u64(self.next_group);
        out.into()
    }

    pub(super) fn decode(mut value: Bytes) -> Option<Self> {
        Some(Self {
            length: value.try_get_u64().ok()?,
            first_id: value.try_get_u128().ok()?,
            last_id: value.try_get_u128().ok()?,
            max_deleted_id: value.try_get_u128().ok()?,
            entries_added: value.try_get_u64().ok()?,
            next_group: value.try_get_u64().ok()?,
        })
    }
}

/// Summarizes the pending entries of a group or consumer, so that scans skip the tombstones before and after them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    pub count: u64,
    /// No pending id is lower.
    pub floor: Id,
}

impl Backlog {
    pub(super) fn add(&mut self, id: Id) {
        self.floor = if self.count == 0 { id } else { self.floor.min(id) };
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn remove(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    fn append_to(&self, mut out: Vec<u8>) -> Bytes {
        out.put_u64(self.count);
        out.put_u128(self.floor);
        out.into()
    }

    fn decode(mut value: Bytes) -> Option<Self> {
        Some(Self { count: value.try_get_u64().ok()?, floor: value.try_get_u128().ok()? })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupState {
    pub name: Bytes,
    /// Stands for the group in the names of its consumers and pending entries.
    pub number: u64,
    pub last_id: Id,
    pub entries_read: Option<u64>,
    pub backlog: Backlog,
}

impl GroupState {
    pub(super) fn encode(&self) -> Item {
        let mut out = Vec::with_capacity(size_of::<Self>());
        out.put_u64(self.number);
        out.put_u128(self.last_id);
        out.put_u64(self.entries_read.unwrap_or(NONE));
        (group_name(&self.name).into(), self.backlog.append_to(out))
    }

    pub(super) fn decode((name, mut value): Item) -> Option<Self> {
        Some(Self {
            name: name.slice_ref(name.get(1..)?),
            number: value.try_get_u64().ok()?,
            last_id: value.try_get_u128().ok()?,
            entries_read: optional(value.try_get_u64().ok()?),
            backlog: Backlog::decode(value)?,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsumerState {
    pub name: Bytes,
    pub seen_ms: u64,
    pub active_ms: Option<u64>,
    pub backlog: Backlog,
}

impl ConsumerState {
    pub(super) fn encode(&self, group: u64) -> Item {
        let mut out = Vec::with_capacity(size_of::<Self>());
        out.put_u64(self.seen_ms);
        out.put_u64(self.active_ms.unwrap_or(NONE));
        (consumer_name(group, &self.name).into(), self.backlog.append_to(out))
    }

    pub(super) fn decode((name, mut value): Item) -> Option<Self> {
        Some(Self {
            name: name.slice_ref(name.get(9..)?),
            seen_ms: value.try_get_u64().ok()?,
            active_ms: optional(value.try_get_u64().ok()?),
            backlog: Backlog::decode(value)?,
        })
    }
}

impl Pending {
    pub(super) fn encode(&self, group: u64) -> Item {
        let value = [&self.delivered_ms.to_be_bytes()[..], &self.deliveries.to_be_bytes(), &self.consumer].concat();
        (pending_name(group, self.id).into(), value.into())
    }

    pub(super) fn decode((name, mut value): Item) -> Option<Self> {
        Some(Self {
            id: id_in(&name)?,
            delivered_ms: value.try_get_u64().ok()?,
            deliveries: value.try_get_u64().ok()?,
            consumer: value,
        })
    }
}
