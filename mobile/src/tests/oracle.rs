//! Checks what one simulated application wrote and saw against the cluster's log. Every put has a unique value.

use std::collections::BTreeMap;

use thermocline_proto::v1::WatchEventKind;

use super::cluster::{Cluster, POISON, absolute};
use crate::{LoggedConflict, Outcome};

type Value = Option<Vec<u8>>;

struct Write {
    value: Value,
    /// The length of the cluster's log at the time of the write.
    position: usize,
}

#[derive(Default)]
pub(super) struct Oracle {
    writes: BTreeMap<&'static str, Vec<Write>>,
    /// The values that the application replaced knowingly.
    replaced: Vec<Vec<u8>>,
    pub(super) conflicts: Vec<LoggedConflict>,
}

impl Oracle {
    pub(super) fn record(&mut self, cluster: &Cluster, key: &'static str, replaced: Value, value: Value) {
        self.replaced.extend(replaced);
        self.writes.entry(key).or_default().push(Write { value, position: cluster.log.borrow().len() });
    }

    /// Call it when the device's queue is empty, and its conflict log has been collected.
    pub(super) fn check(&self, cluster: &Cluster, device: usize) {
        for (key, writes) in &self.writes {
            let applied = self.applied(cluster, device, key);
            let mut unmatched = writes.iter();
            for write in &applied {
                let matched = unmatched.any(|issued| issued.value == write.value);
                assert!(matched, "a write of {key} was applied twice or out of order");
            }
            let last = writes.last().unwrap();
            let is_applied =
                applied.last().is_some_and(|write| write.value == last.value && write.position >= last.position);
            let is_logged = self
                .conflicts
                .iter()
                .any(|entry| entry.key == key.as_bytes() && entry.local == last.value && ends_write(entry));
            assert!(is_applied || is_logged, "the last write of {key} was lost");
            for entry in
                self.conflicts.iter().filter(|entry| entry.outcome == Outcome::ServerWon && entry.local.is_some())
            {
                assert!(
                    applied.iter().all(|write| write.value != entry.local),
                    "a discarded write of {key} was applied"
                );
            }
        }
    }

    /// The device's commits to a key. Checks that none of them replaced a value which the application never saw.
    fn applied(&self, cluster: &Cluster, device: usize, key: &str) -> Vec<Write> {
        let (log, stored_key) = (cluster.log.borrow(), absolute(key));
        let own = log
            .iter()
            .enumerate()
            .filter(|(_, commit)| commit.device == Some(device) && commit.event.key == stored_key);
        own.map(|(position, commit)| {
            if let Some(replaced) = &commit.replaced {
                let mut seen =
                    self.replaced.iter().chain(self.conflicts.iter().filter_map(|entry| entry.server.as_ref()));
                assert!(seen.any(|value| value == replaced), "{replaced:?} of {key} was overwritten silently");
            }
            let value = (commit.event.kind() == WatchEventKind::Put).then(|| commit.event.value.to_vec());
            Write { value, position }
        })
        .collect()
    }
}

/// Whether the entry justifies that its write was not applied.
fn ends_write(entry: &LoggedConflict) -> bool {
    match entry.outcome {
        Outcome::ServerWon | Outcome::Unconfirmed => true,
        Outcome::Refused => entry.local.as_ref().is_some_and(|value| value.starts_with(POISON.as_bytes())),
        Outcome::ClientWon | Outcome::Merged => entry.local == entry.server,
    }
}
