//! Consumer groups: their consumers and pending entries.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::items::{
    Backlog, ConsumerState, GROUP, GroupState, Id, MAX_LABEL_BYTES, consumer_name, group_name, id_in, pending_name,
    successor,
};
use super::{ALL_IDS, Pending, Stream};
use crate::collection::Item;
use crate::error::{Error, Result, ensure};
use crate::transaction::Transaction;

type Decode<T> = fn(Item) -> Option<T>;

fn check_label(name: &[u8]) -> Result<()> {
    ensure(name.len() <= MAX_LABEL_BYTES, Error::limit("ERR group or consumer name exceeds the limit of 1015 bytes"))
}

impl Stream {
    fn load<T>(&self, tx: &mut Transaction<'_>, name: Vec<u8>, decode: Decode<T>) -> Result<Option<T>> {
        self.items.item(tx, &name)?.map(|value| decode((name.into(), value)).ok_or(Error::CORRUPT)).transpose()
    }

    fn load_all<T>(&self, tx: &mut Transaction<'_>, start: &[u8], end: &[u8], decode: Decode<T>) -> Result<Vec<T>> {
        self.items.items_in(tx, start..end)?.into_iter().map(|item| decode(item).ok_or(Error::CORRUPT)).collect()
    }

    pub(crate) fn group(&self, tx: &mut Transaction<'_>, name: &[u8]) -> Result<Option<GroupState>> {
        self.load(tx, group_name(name), GroupState::decode)
    }

    pub(crate) fn groups(&self, tx: &mut Transaction<'_>) -> Result<Vec<GroupState>> {
        self.load_all(tx, &[GROUP], &[GROUP + 1], GroupState::decode)
    }

    /// Adds a group under an unused name.
    pub(crate) fn create_group(
        &mut self,
        tx: &mut Transaction<'_>,
        name: &Bytes,
        last_id: Id,
        entries_read: Option<u64>,
    ) -> Result<()> {
        check_label(name)?;
        let number = self.metadata.next_group;
        self.metadata.next_group = number.checked_add(1).ok_or(Error::CORRUPT)?;
        let group = GroupState { name: name.clone(), number, last_id, entries_read, backlog: Backlog::default() };
        self.put(tx, group.encode(), false)
    }

    /// Saves the stream with the changes to one of its groups.
    pub(crate) fn save_with(mut self, tx: &mut Transaction<'_>, mut group: GroupState) -> Result<()> {
        if self.group(tx, &group.name)?.as_ref() != Some(&group) {
            if group.backlog.count > 0 && self.pending(tx, &group, group.backlog.floor)?.is_none() {
                group.backlog.floor = self.outermost_pending(tx, &group, false)?;
            }
            self.put(tx, group.encode(), true)?;
        }
        self.save(tx)
    }

    pub(crate) fn destroy_group(&mut self, tx: &mut Transaction<'_>, group: &GroupState) -> Result<()> {
        self.bulk(tx, |stream, tx| {
            let (start, end) = pending_names(group, ALL_IDS);
            stream.items.remove_items(tx, &start[..]..&end[..], group.backlog.count as usize)?;
            stream.remove_consumers(tx, group)?;
            stream.items.set_item(tx, &group_name(&group.name), None, true)
        })
    }

    fn remove_consumers(&mut self, tx: &mut Transaction<'_>, group: &GroupState) -> Result<()> {
        if !tx.is_v3() {
            let mut names = self.consumers(tx, group)?.into_iter().map(|one| consumer_name(group.number, &one.name));
            return names.try_for_each(|name| self.items.set_item(tx, &name, None, true));
        }
        let ([start, end], mut count) = (consumer_names(group), 0);
        self.items.walk_items(tx, &start[..]..&end[..], false, 1, |_, _| {
            count += 1;
            Ok(true)
        })?;
        self.items.remove_items(tx, &start[..]..&end[..], count)
    }

    pub(crate) fn consumer(
        &self,
        tx: &mut Transaction<'_>,
        group: &GroupState,
        name: &[u8],
    ) -> Result<Option<ConsumerState>> {
        self.load(tx, consumer_name(group.number, name), ConsumerState::decode)
    }

    pub(crate) fn consumers(&self, tx: &mut Transaction<'_>, group: &GroupState) -> Result<Vec<ConsumerState>> {
        let [start, end] = consumer_names(group);
        self.load_all(tx, &start, &end, ConsumerState::decode)
    }

    /// Creates a consumer, or renews its seen time if that is at least `min_age_ms` old.
    pub(crate) fn see_consumer(
        &mut self,
        tx: &mut Transaction<'_>,
        group: &GroupState,
        name: &Bytes,
        min_age_ms: u64,
    ) -> Result<()> {
        check_label(name)?;
        let (stored, now_ms) = (self.consumer(tx, group, name)?, tx.now_ms.unsigned_abs());
        if stored.as_ref().is_some_and(|consumer| now_ms.saturating_sub(consumer.seen_ms) < min_age_ms) {
            return Ok(());
        }
        let existed = stored.is_some();
        if !existed {
            tx.notify(self.items.name(), "xgroup-createconsumer");
        }
        let consumer = ConsumerState { name: name.clone(), seen_ms: now_ms, ..stored.unwrap_or_default() };
        self.put(tx, consumer.encode(group.number), existed)
    }

    fn update_consumer(
        &mut self,
        tx: &mut Transaction<'_>,
        group: &GroupState,
        name: &[u8],
        update: impl FnOnce(&mut ConsumerState),
    ) -> Result<()> {
        let mut consumer = self.consumer(tx, group, name)?.ok_or(Error::CORRUPT)?;
        update(&mut consumer);
        self.put(tx, consumer.encode(group.number), true)
    }

    /// Removes a consumer with its pending entries.
    pub(crate) fn delete_consumer(
        &mut self,
        tx: &mut Transaction<'_>,
        group: &mut GroupState,
        consumer: &ConsumerState,
    ) -> Result<()> {
        let ((start, end), count) = (pending_names(group, ALL_IDS), consumer.backlog.count as usize);
        let is_owned = |item: Item| {
            (&start[..]..&end[..]).contains(&&item.0[..])
                && Pending::decode(item).is_some_and(|pending| pending.consumer == consumer.name)
        };
        self.bulk(tx, |stream, tx| {
            if !stream.items.try_rewrite_without(tx, count, is_owned)? {
                stream.items.unpack_for(tx, count)?;
                for pending in stream.pending_in(tx, group, Some(consumer), ALL_IDS, usize::MAX, |_| true)? {
                    stream.items.set_item(tx, &pending_name(group.number, pending.id), None, true)?;
                }
            }
            group.backlog.count = group.backlog.count.saturating_sub(consumer.backlog.count);
            stream.items.set_item(tx, &consumer_name(group.number, &consumer.name), None, true)
        })
    }

    pub(crate) fn pending(&self, tx: &mut Transaction<'_>, group: &GroupState, id: Id) -> Result<Option<Pending>> {
        self.load(tx, pending_name(group.number, id), Pending::decode)
    }

    /// The lowest or the `highest` id of a group that has pending entries.
    pub(crate) fn outermost_pending(&self, tx: &mut Transaction<'_>, group: &GroupState, highest: bool) -> Result<Id> {
        let ((start, end), mut found) = (pending_names(group, ALL_IDS), None);
        self.items.walk_items(tx, &start[..]..&end[..], highest, 1, |_, (name, _)| {
            found = id_in(&name);
            Ok(false)
        })?;
        found.ok_or(Error::CORRUPT)
    }

    /// The first `count` pending entries in `ids` that belong to `owner`, or to anyone, and are `wanted`.
    pub(crate) fn pending_in(
        &self,
        tx: &mut Transaction<'_>,
        group: &GroupState,
        owner: Option<&ConsumerState>,
        ids: RangeInclusive<Id>,
        count: usize,
        wanted: impl Fn(&Pending) -> bool,
    ) -> Result<Vec<Pending>> {
        let backlog = owner.map_or(group.backlog, |owner| owner.backlog);
        let (mut found, mut unseen) = (Vec::new(), backlog.count as usize);
        if count == 0 || unseen == 0 {
            return Ok(found);
        }
        let (start, end) = pending_names(group, backlog.floor.max(*ids.start())..=*ids.end());
        self.items.walk_items(tx, &start[..]..&end[..], false, count.min(unseen), |tx, item| {
            let pending = Pending::decode(item).ok_or(Error::CORRUPT)?;
            if owner.is_none_or(|owner| owner.name == pending.consumer) {
                unseen -= 1;
                if wanted(&pending) {
                    tx.hold(1, pending.consumer.len())?;
                    found.push(pending);
                }
            }
            Ok(found.len() < count && unseen > 0)
        })?;
        Ok(found)
    }

    /// Makes an entry pending for an existing consumer, and takes it from any previous owner.
    pub(crate) fn assign(&mut self, tx: &mut Transaction<'_>, group: &mut GroupState, pending: &Pending) -> Result<()> {
        self.acknowledge(tx, group, pending.id)?;
        let now_ms = tx.now_ms.unsigned_abs();
        group.backlog.add(pending.id);
        self.update_consumer(tx, group, &pending.consumer, |consumer| {
            consumer.backlog.add(pending.id);
            (consumer.seen_ms, consumer.active_ms) = (now_ms, Some(now_ms));
        })?;
        self.put(tx, pending.encode(group.number), false)
    }

    /// Counts another delivery of a pending entry to its owner.
    pub(crate) fn redeliver(&mut self, tx: &mut Transaction<'_>, group: &GroupState, pending: Pending) -> Result<()> {
        let (delivered_ms, deliveries) = (tx.now_ms.unsigned_abs(), pending.deliveries.saturating_add(1));
        self.put(tx, Pending { delivered_ms, deliveries, ..pending }.encode(group.number), true)
    }

    /// Returns whether the entry was pending.
    pub(crate) fn acknowledge(&mut self, tx: &mut Transaction<'_>, group: &mut GroupState, id: Id) -> Result<bool> {
        let Some(pending) = self.pending(tx, group, id)? else { return Ok(false) };
        group.backlog.remove();
        self.update_consumer(tx, group, &pending.consumer, |consumer| consumer.backlog.remove())?;
        self.items.set_item(tx, &pending_name(group.number, id), None, true)?;
        Ok(true)
    }
}

/// The bounds of a scan over a group's consumers.
fn consumer_names(group: &GroupState) -> [Vec<u8>; 2] {
    [group.number, group.number.saturating_add(1)].map(|number| consumer_name(number, b""))
}

/// The bounds of a scan over pending entries.
fn pending_names(group: &GroupState, ids: RangeInclusive<Id>) -> (Vec<u8>, Vec<u8>) {
    let (first, last) = ids.into_inner();
    (pending_name(group.number, first.max(group.backlog.floor)), successor(pending_name(group.number, last)))
}
