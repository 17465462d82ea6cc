//! When a node evicts keys, how many bytes, and how much room it leaves its writers. Pure.
//!
//! Unless they are called stored, bytes are those of keys and values before compression.

use thermocline_engine::Fill;

/// Keys are evicted from this share of the capacity on.
const NEARLY_FULL: f64 = 0.8;
/// Writers stop at this share. The engine would refuse them only at about 0.98.
const WRITE_LIMIT: f64 = 0.92;
/// After an arrival, waiting writers displace keys only above the first share, and only down to the second.
const STARVED: f64 = 0.9;
const RELIEVED: f64 = 0.88;
/// One step evicts this part of the capacity, and at most so many bytes, because writers may wait for its compaction.
const STEP_SHARE: u64 = 10;
const MAX_STEP_BYTES: u64 = 256 << 20;
/// The most credit, as a part of the capacity.
const CREDIT_SHARE: u64 = 4;
/// A node that cannot evict reports this part of its capacity as room, so that writers go on until the engine refuses them.
const UNGUARDED_ROOM_SHARE: u64 = 8;

/// The bytes that fill one `share` of the capacity.
pub(super) fn part(fill: &Fill, share: u64) -> u64 {
    ((fill.capacity_bytes / share) as f64 * fill.compression_ratio) as u64
}

pub(super) fn is_nearly_full(fill: &Fill) -> bool {
    fill.used_bytes as f64 > fill.capacity_bytes as f64 * NEARLY_FULL
}

/// The stored bytes that writers may still add.
pub(super) fn room(fill: &Fill, can_evict: bool) -> u64 {
    let room = ((fill.capacity_bytes as f64 * WRITE_LIMIT) as u64).saturating_sub(fill.used_bytes);
    if can_evict { room } else { room.max(fill.capacity_bytes / UNGUARDED_ROOM_SHARE) }
}

/// The bytes that clients have written and no eviction has matched. Only they may displace keys.
#[derive(Debug, Default)]
pub(super) struct Credit {
    bytes: u64,
    written_bytes: u64,
    /// Whether a replica or a restore has arrived since the node last had room.
    has_arrival: bool,
}

impl Credit {
    /// Adds the writes since the last call.
    pub(super) fn earn(&mut self, fill: &Fill) {
        let new = fill.written_bytes.saturating_sub(self.written_bytes);
        self.bytes = (self.bytes + new).min(part(fill, CREDIT_SHARE));
        self.written_bytes = fill.written_bytes;
        self.has_arrival &= is_nearly_full(fill);
    }

    /// A replica or a restore has come or gone. Earlier writes must not pay for its space.
    pub(super) const fn forfeit(&mut self) {
        self.bytes = 0;
    }

    /// A replica or a restore has taken space. Waiting writers must not free it.
    pub(super) const fn note_arrival(&mut self) {
        self.has_arrival = true;
    }

    pub(super) const fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// The bytes to evict now. Writers that wait for room cannot earn credit, so they get it in advance. After an arrival, they
    /// get only what they need to go on.
    pub(super) fn step(&mut self, fill: &Fill, writers_wait: bool) -> Option<u64> {
        if !is_nearly_full(fill) {
            return None;
        }
        let step = part(fill, STEP_SHARE).min(MAX_STEP_BYTES);
        if writers_wait && !self.has_arrival {
            self.bytes = self.bytes.max(step);
        } else if writers_wait && fill.used_bytes as f64 > fill.capacity_bytes as f64 * STARVED {
            let excess = fill.used_bytes.saturating_sub((fill.capacity_bytes as f64 * RELIEVED) as u64);
            return Some(self.bytes.max((excess as f64 * fill.compression_ratio) as u64).min(step));
        }
        (self.bytes > step / 2).then(|| self.bytes.min(step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn fill(used_bytes: u64, written_bytes: u64) -> Fill {
        Fill { used_bytes, capacity_bytes: 1000, compression_ratio: 2.0, written_bytes }
    }

    #[test]
    fn a_nearly_full_node_evicts_no_more_than_clients_have_written() {
        let mut credit = Credit::default();
        credit.earn(&fill(800, 350));
        assert_eq!(credit.step(&fill(800, 350), true), None);
        let steps = [(); 3].map(|()| credit.step(&fill(900, 350), false).inspect(|bytes| credit.spend(*bytes)));
        assert_eq!(steps, [Some(200), Some(150), None]);
    }

    #[test]
    fn an_arriving_replica_displaces_nothing_until_clients_write_or_wait() {
        let mut credit = Credit::default();
        credit.earn(&fill(700, 1400));
        credit.forfeit();
        for (written, writers_wait, step) in [(1400, false, None), (1410, false, None), (1410, true, Some(200))] {
            credit.earn(&fill(950, written));
            assert_eq!(credit.step(&fill(950, written), writers_wait), step);
        }
    }

    #[test]
    fn writers_stop_before_the_tiers_are_full_only_if_eviction_can_help() {
        assert_eq!([800, 920, 1100].map(|used| room(&fill(used, 0), true)), [120, 0, 0]);
        assert_eq!(room(&fill(1100, 0), false), 125);
    }

    #[test]
    fn waiting_writers_free_the_space_of_an_arrival_only_if_they_have_no_room() {
        let mut credit = Credit::default();
        credit.note_arrival();
        for (used, written, step) in
            [(880, 10, None), (910, 10, Some(60)), (880, 150, Some(150)), (700, 150, None), (810, 150, Some(200))]
        {
            credit.earn(&fill(used, written));
            assert_eq!(credit.step(&fill(used, written), true), step, "{used} of {written}");
        }
    }
}
