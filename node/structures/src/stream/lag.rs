//! A group's progress in entries. Counters give it without a scan, unless `XDEL` has left gaps.

use super::items::{GroupState, Id, Metadata};

impl Metadata {
    /// Whether an entry at or after `id` may be missing between the remaining ones.
    fn has_gap_from(&self, id: Id) -> bool {
        self.length > 0 && self.max_deleted_id >= id.max(self.first_id)
    }

    /// The number of entries ever added up to `id`, if the counters determine it.
    fn added_until(&self, id: Id) -> Option<u64> {
        if self.entries_added == 0 || id == self.last_id || (self.length == 0 && id < self.last_id) {
            return Some(self.entries_added);
        }
        let removed = self.entries_added.saturating_sub(self.length);
        (id <= self.first_id && !self.has_gap_from(0)).then(|| removed.saturating_add(u64::from(id == self.first_id)))
    }

    /// The group's counter, unless entries that it has not read were trimmed or deleted.
    fn valid_counter(&self, group: &GroupState) -> Option<u64> {
        let removed = self.entries_added.saturating_sub(self.length);
        let overtaken = |read: u64| read < removed && (self.length == 0 || group.last_id < self.first_id);
        group
            .entries_read
            .filter(|read| self.entries_added > 0 && !self.has_gap_from(group.last_id) && !overtaken(*read))
    }

    /// The number of entries that the group has yet to read, if it is known.
    pub(crate) fn lag(&self, group: &GroupState) -> Option<u64> {
        let read = self.valid_counter(group).or_else(|| self.added_until(group.last_id))?;
        Some(self.entries_added.saturating_sub(read))
    }

    /// Moves a group on to its next entry.
    pub(crate) fn advance(&self, group: &mut GroupState, id: Id) {
        let counted = self.valid_counter(group).map(|read| read.saturating_add(1));
        group.entries_read = counted.or_else(|| self.added_until(id));
        group.last_id = id;
    }
}
