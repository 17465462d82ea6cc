//! A first-in, first-out queue for each key. Jobs that share a key start together, or one after the other. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{ErrorKind, Result};

const MAX_WAITING: usize = 4096;
/// The size of a group's jobs, unless it has only one.
pub(super) const GROUP_BYTES: usize = 1 << 20;

/// Jobs that run together, in their order of arrival.
pub(super) struct Group<J> {
    pub(super) jobs: Vec<J>,
    /// Busy until they are passed to [`Queue::release`].
    pub(super) keys: Vec<Bytes>,
    bytes: usize,
}

pub(super) struct Queue<J> {
    busy: BTreeSet<Bytes>,
    /// The keys of the waiting jobs, which later ones must not take.
    wanted: BTreeSet<Bytes>,
    /// One job each.
    waiting: Vec<Group<J>>,
}

impl<J> Default for Queue<J> {
    fn default() -> Self {
        Self { busy: BTreeSet::new(), wanted: BTreeSet::new(), waiting: Vec::new() }
    }
}

impl<J> Queue<J> {
    /// Adds a job, and returns it if it can start at once.
    pub(super) fn push(&mut self, job: J, keys: Vec<Bytes>, bytes: usize) -> Result<Vec<Group<J>>> {
        if self.waiting.len() >= MAX_WAITING && self.blocks(&keys) {
            let message =
                format!("{MAX_WAITING} commands across shards are waiting for their keys; nothing was written");
            return Err(ErrorKind::Overloaded.error(message));
        }
        Ok(self.schedule(vec![Group { jobs: vec![job], keys, bytes }]))
    }

    /// Frees a group's keys, and returns the groups that can start now.
    pub(super) fn release(&mut self, keys: &[Bytes]) -> Vec<Group<J>> {
        for key in keys {
            self.busy.remove(key);
        }
        if !keys.iter().any(|key| self.wanted.contains(key)) {
            return Vec::new();
        }
        self.wanted.clear();
        let waiting = std::mem::take(&mut self.waiting);
        self.schedule(waiting)
    }

    fn blocks(&self, keys: &[Bytes]) -> bool {
        keys.iter().any(|key| self.busy.contains(key) || self.wanted.contains(key))
    }

    fn schedule(&mut self, candidates: Vec<Group<J>>) -> Vec<Group<J>> {
        let (mut groups, mut owners) = (Vec::<Group<J>>::new(), BTreeMap::<Bytes, usize>::new());
        for job in candidates {
            let mut overlapping = job.keys.iter().filter_map(|key| owners.get(key).copied());
            let index = overlapping.next().unwrap_or(groups.len());
            let is_full = groups.get(index).is_some_and(|group| group.bytes + job.bytes > GROUP_BYTES);
            if is_full || overlapping.any(|other| other != index) || self.blocks(&job.keys) {
                self.wanted.extend(job.keys.iter().cloned());
                self.waiting.push(job);
                continue;
            }
            if index == groups.len() {
                groups.push(Group { jobs: Vec::new(), keys: Vec::new(), bytes: 0 });
            }
            let group = &mut groups[index];
            group.keys.extend(job.keys.into_iter().filter(|key| owners.insert(key.clone(), index).is_none()));
            group.jobs.extend(job.jobs);
            group.bytes += job.bytes;
        }
        self.busy.extend(owners.into_keys());
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a key.
    fn keys(letters: &str) -> Vec<Bytes> {
        letters.bytes().map(|letter| vec![letter].into()).collect()
    }

    fn names(groups: Vec<Group<&str>>) -> Vec<String> {
        groups.into_iter().map(|group| group.jobs.join("+")).collect()
    }

    #[test]
    fn jobs_that_share_a_key_start_together_and_none_overtakes_another() {
        let mut queue = Queue::default();
        let started =
            ["az", "m", "bz", "cz", "ad", "mz", "ez"].map(|job| names(queue.push(job, keys(job), 1).unwrap()));
        assert_eq!(started.concat(), ["az", "m"]);
        assert_eq!(names(queue.release(&keys("az"))), ["bz+cz", "ad"]);
        assert!(queue.release(&keys("bcz")).is_empty(), "ez waits behind mz");
        assert_eq!(names(queue.release(&keys("m"))), ["mz+ez"]);
    }

    #[test]
    fn groups_and_the_queue_are_bounded() {
        let mut queue = Queue::default();
        for _ in 0..=MAX_WAITING {
            queue.push("a", keys("a"), GROUP_BYTES / 2).unwrap();
        }
        assert!(queue.push("a", keys("a"), 1).is_err());
        assert_eq!(names(queue.push("b", keys("b"), 2 * GROUP_BYTES).unwrap()), ["b"]);
        assert_eq!(names(queue.release(&keys("a"))), ["a+a"]);
    }
}
