//! A whole stream in memory, for `DUMP`, `RESTORE` and imports. An id is `milliseconds << 64 | sequence`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::items::{Backlog, ConsumerState, GroupState, METADATA, Metadata, Part, entry_item};
use crate::collection::Item;

/// An entry that was delivered and not yet acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// The id of the entry, which may have been deleted since.
    pub id: u128,
    /// The name of its owner.
    pub consumer: Bytes,
    /// The Unix time of the last delivery.
    pub delivered_ms: u64,
    /// The number of deliveries.
    pub deliveries: u64,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// Unique within the group.
    pub name: Bytes,
    /// The Unix time of the last attempt to read or claim.
    pub seen_ms: u64,
    /// The Unix time of the last successful attempt.
    pub active_ms: Option<u64>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Unique within the stream.
    pub name: Bytes,
    /// The last delivered id.
    pub last_id: u128,
    /// The number of entries ever added up to `last_id`, if it is known.
    pub entries_read: Option<u64>,
    /// Ordered by name.
    pub consumers: Vec<Consumer>,
    /// Ordered by id.
    pub pending: Vec<Pending>,
}

/// A stream with its consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Ids in ascending order, each with alternating fields and values.
    pub entries: Vec<(u128, Vec<Bytes>)>,
    /// The id that new entries must exceed.
    pub last_id: u128,
    /// The largest id that `XDEL` has removed.
    pub max_deleted_id: u128,
    /// The number of entries ever added.
    pub entries_added: u64,
    /// Ordered by name.
    pub groups: Vec<Group>,
}

impl Contents {
    /// The stored items, sorted by name. They are consistent even if the input has duplicates or is out of order.
    pub fn into_items(mut self) -> Vec<(Bytes, Bytes)> {
        let entries = BTreeMap::from_iter(std::mem::take(&mut self.entries));
        self.last_id = entries.keys().next_back().copied().unwrap_or(0).max(self.last_id);
        let pending: Vec<BTreeMap<u128, Pending>> = self
            .groups
            .iter_mut()
            .map(|group| group.pending.drain(..).map(|pending| (pending.id, pending)).collect())
            .collect();
        let (length, first_id) = (entries.len() as u64, entries.keys().next().copied().unwrap_or(0));
        let mut items: Vec<Item> =
            self.state_items(length, first_id, pending.iter().map(|by_id| by_id.values().cloned())).collect();
        items.extend(entries.into_iter().map(|(id, fields)| entry_item(id, &fields)));
        items.sort_by(|a, b| a.0.cmp(&b.0));
        items
    }

    /// All items but the entries, unsorted, for a caller that passes on `length` entries by itself.
    ///
    /// For each group, `pending` stands in for [`Group::pending`], with distinct ids.
    pub(crate) fn state_items<P: Iterator<Item = Pending> + Clone>(
        self,
        length: u64,
        first_id: u128,
        pending: impl Iterator<Item = P>,
    ) -> impl Iterator<Item = Item> {
        let groups = self.groups.into_iter().zip(pending);
        let groups: BTreeMap<_, _> = groups.map(|(group, pending)| (group.name.clone(), (group, pending))).collect();
        let metadata = Metadata {
            length,
            first_id,
            last_id: self.last_id,
            max_deleted_id: self.max_deleted_id,
            entries_added: self.entries_added.max(length),
            next_group: groups.len() as u64,
        };
        let groups =
            (0..).zip(groups.into_values()).flat_map(|(number, (group, pending))| group.into_items(number, pending));
        groups.chain([(Bytes::from_static(&[METADATA]), metadata.encode())])
    }

    /// Decodes items that are sorted by name. `None` if they are malformed.
    pub fn from_items(items: Vec<(Bytes, Bytes)>) -> Option<Self> {
        let (mut metadata, mut entries, mut states) = (None, Vec::new(), Vec::new());
        let mut members = BTreeMap::<u64, (Vec<Consumer>, Vec<Pending>)>::new();
        for item in items {
            match Part::decode(item)? {
                Part::Metadata(decoded) => metadata = Some(decoded),
                Part::Entry(id, fields) => entries.push((id, fields)),
                Part::Group(state) => states.push(state),
                Part::Consumer(group, ConsumerState { name, seen_ms, active_ms, .. }) => {
                    members.entry(group).or_default().0.push(Consumer { name, seen_ms, active_ms });
                }
                Part::Pending(group, pending) => members.entry(group).or_default().1.push(pending),
            }
        }
        let groups = states.into_iter().map(|GroupState { name, number, last_id, entries_read, .. }| {
            let (consumers, pending) = members.remove(&number).unwrap_or_default();
            Group { name, last_id, entries_read, consumers, pending }
        });
        let groups = groups.collect();
        let Metadata { length, last_id, max_deleted_id, entries_added, .. } = metadata?;
        let complete = members.is_empty() && length == entries.len() as u64;
        complete.then_some(Self { entries, last_id, max_deleted_id, entries_added, groups })
    }
}

impl Group {
    fn into_items(self, number: u64, pending: impl Iterator<Item = Pending> + Clone) -> impl Iterator<Item = Item> {
        let Self { name, last_id, entries_read, consumers, .. } = self;
        let mut group = GroupState { name, number, last_id, entries_read, backlog: Backlog::default() };
        let mut owners = BTreeMap::new();
        for Consumer { name, seen_ms, active_ms } in consumers {
            owners.insert(name.clone(), ConsumerState { name, seen_ms, active_ms, backlog: Backlog::default() });
        }
        for Pending { id, consumer, .. } in pending.clone() {
            let unlisted = || ConsumerState { name: consumer.clone(), ..ConsumerState::default() };
            owners.entry(consumer.clone()).or_insert_with(unlisted).backlog.add(id);
            group.backlog.add(id);
        }
        let owners = owners.into_values().map(move |owner| owner.encode(number));
        owners.chain([group.encode()]).chain(pending.map(move |pending| pending.encode(number)))
    }
}
