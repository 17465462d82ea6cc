//! When a node evicts keys, how many bytes, and how much room it leaves its writers. Pure.
//!
//! Unless they are called stored, bytes are those of keys and values before compression.

use thermocline_engine::Fill;

/// Keys are evicted from this share of the capacity on.
const NEARLY_FULL: f64 = 0.8;
/// Writers stop at this share.
const WRITE_LIMIT: f64 = 0.92;
/// The engine refuses them at about this one.
const REFUSED: f64 = 0.98;
/// The least share that writers get above the floor.
const LEAST_ROOM: f64 = 0.01;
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

fn level(fill: &Fill, share: f64) -> u64 {
    (fill.capacity_bytes as f64 * share) as u64
}

fn uncompressed(fill: &Fill, stored_bytes: u64) -> u64 {
    (stored_bytes as f64 * fill.compression_ratio) as u64
}

/// In stored bytes. Above a high floor, writers get half of what is left.
fn write_limit(fill: &Fill, floor: u64) -> u64 {
    level(fill, WRITE_LIMIT).max(floor.midpoint(level(fill, REFUSED))).max(floor + level(fill, LEAST_ROOM))
}

/// The stored bytes that writers may still add.
pub(super) fn room(fill: &Fill, floor: u64, can_evict: bool) -> u64 {
    let room = write_limit(fill, floor).saturating_sub(fill.used_bytes);
    if can_evict { room } else { room.max(fill.capacity_bytes / UNGUARDED_ROOM_SHARE) }
}

/// What may have taken space since the last measurement, besides clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    Replica,
    /// A restore has begun or ended. Its records count as written bytes, so those of an ended one are measured.
    Restore {
        stored_bytes: u64,
    },
}

/// The bytes that clients have written and no eviction has matched. Only they may displace keys.
#[derive(Debug, Default)]
pub(super) struct Credit {
    bytes: u64,
    written_bytes: u64,
    /// The bytes above both the floor and [`NEARLY_FULL`]. They stay the clients' when a replica arrives.
    excess: u64,
    floor: u64,
}

impl Credit {
    /// The stored bytes up to which arrivals have filled the node. Eviction frees only what lies above. It sinks with the usage.
    pub(super) const fn floor(&self) -> u64 {
        self.floor
    }

    /// Adds the writes since the last call, and raises the floor by the space of an arrival.
    pub(super) fn earn(&mut self, fill: &Fill, arrival: Option<Arrival>) {
        let new = fill.written_bytes.saturating_sub(self.written_bytes);
        self.bytes = (self.bytes + new).min(part(fill, CREDIT_SHARE));
        self.written_bytes = fill.written_bytes;
        self.floor = self.floor.min(fill.used_bytes);
        if let Some(arrival) = arrival {
            let of_clients = match arrival {
                Arrival::Replica => self.excess + new,
                Arrival::Restore { stored_bytes } => {
                    (self.excess + new).saturating_sub(new.max(uncompressed(fill, stored_bytes)))
                }
            };
            self.bytes = self.bytes.min(of_clients);
            self.floor = fill.used_bytes.saturating_sub((of_clients as f64 / fill.compression_ratio) as u64);
        }
        self.excess = uncompressed(fill, fill.used_bytes.saturating_sub(self.floor.max(level(fill, NEARLY_FULL))));
    }

    pub(super) const fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.excess = self.excess.saturating_sub(bytes);
    }

    /// The bytes to evict now. Writers that wait for room cannot earn credit, so they get it in advance. On a node that
    /// an arrival has nearly filled, they get it only if nothing else lets them go on.
    pub(super) fn step(&mut self, fill: &Fill, writers_wait: bool) -> Option<u64> {
        if self.excess == 0 {
            return None;
        }
        let above_floor = |stored_bytes: u64| uncompressed(fill, stored_bytes.saturating_sub(self.floor));
        let step = part(fill, STEP_SHARE).min(MAX_STEP_BYTES).min(above_floor(write_limit(fill, self.floor)));
        let allowed = step.min(above_floor(fill.used_bytes));
        let is_blocked = room(fill, self.floor, true) == 0 && self.bytes <= step / 2;
        if writers_wait && (is_blocked || self.floor <= level(fill, NEARLY_FULL)) {
            self.bytes = self.bytes.max(allowed);
        }
        Some(self.bytes.min(allowed)).filter(|bytes| *bytes > step / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn fill(used_bytes: u64, written_bytes: u64) -> Fill {
        Fill { used_bytes, capacity_bytes: 1000, compression_ratio: 2.0, written_bytes }
    }

    fn step_at(credit: &mut Credit, fill: Fill, arrival: Option<Arrival>, writers_wait: bool) -> Option<u64> {
        credit.earn(&fill, arrival);
        credit.step(&fill, writers_wait).inspect(|bytes| credit.spend(*bytes))
    }

    #[test]
    fn a_nearly_full_node_evicts_no_more_than_clients_have_written_until_they_wait() {
        let credit = &mut Credit::default();
        assert_eq!(step_at(credit, fill(800, 350), None, true), None);
        let steps = [false, false, false, true].map(|writers_wait| step_at(credit, fill(900, 350), None, writers_wait));
        assert_eq!(steps, [Some(200), Some(150), None, Some(200)]);
    }

    #[test]
    fn writers_stop_before_the_tiers_are_full_only_if_eviction_can_help() {
        assert_eq!([800, 920, 1100].map(|used| room(&fill(used, 0), 0, true)), [120, 0, 0]);
        assert_eq!(room(&fill(1100, 0), 0, false), 125);
    }

    #[test]
    fn after_an_arrival_of_any_size_writers_have_room_and_displace_only_their_own_bytes() {
        for (arrival, written) in [(Arrival::Replica, 1400), (Arrival::Restore { stored_bytes: 0 }, 1900)] {
            for (used, expected_room) in [(850, 70), (910, 35), (960, 10), (1050, 10)] {
                let credit = &mut Credit::default();
                credit.earn(&fill(700, 1400), None);
                assert_eq!(step_at(credit, fill(used, written), Some(arrival), true), None);
                assert_eq!(room(&fill(used, written), credit.floor(), true), expected_room);
                let added = 2 * expected_room;
                assert_eq!(step_at(credit, fill(used + expected_room, written + added), None, true), Some(added));
                assert_eq!(step_at(credit, fill(used, written + added), None, true), None);
            }
        }
    }

    #[test]
    fn what_clients_have_written_during_a_restore_displaces_keys_after_it() {
        let credit = &mut Credit::default();
        credit.earn(&fill(850, 2000), None);
        credit.earn(&fill(980, 2260), None);
        let step = step_at(credit, fill(980, 2260), Some(Arrival::Restore { stored_bytes: 30 }), false);
        assert_eq!((credit.floor(), step), (830, Some(180)));
    }

    #[test]
    fn growth_without_writes_above_an_arrival_displaces_keys_only_if_it_blocks_writers() {
        let credit = &mut Credit::default();
        credit.earn(&fill(900, 0), Some(Arrival::Replica));
        assert_eq!([930, 940].map(|used| step_at(credit, fill(used, 0), None, true)), [None, Some(80)]);
    }

    #[test]
    fn the_floor_leaves_out_what_clients_have_added_and_sinks_with_the_usage() {
        let mut credit = Credit::default();
        credit.earn(&fill(870, 2000), None);
        credit.earn(&fill(980, 2020), Some(Arrival::Replica));
        assert_eq!(credit.floor(), 900);
        credit.earn(&fill(600, 2020), None);
        assert_eq!(credit.floor(), 600);
    }
}
