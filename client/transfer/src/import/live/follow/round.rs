//! Spreads consecutive transactions over parallel connections, so that each key keeps its order. Pure.

use std::collections::BTreeMap;

use super::write::{Write, weight};

/// Keeps a block far below the cluster's limits on one transaction.
const BLOCK_BYTES: usize = 1 << 20;
/// Fewer writes do not repay the commit of another block.
const MIN_LANE_WRITES: usize = 32;

/// Writes that commit together.
pub(super) type Block = Vec<Write>;

/// How much is written at once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    pub lanes: usize,
    pub block_writes: usize,
}

impl Capacity {
    pub(super) const fn writes(self) -> usize {
        self.lanes * self.block_writes
    }
}

/// The writes that are applied before any later one.
#[derive(Default)]
pub(super) struct Round {
    transactions: Vec<Vec<Write>>,
    open: Vec<Write>,
    writes: usize,
    bytes: usize,
}

impl Round {
    pub(super) fn push(&mut self, write: Write) {
        self.writes += 1;
        self.bytes += weight(&write.words);
        self.open.push(write);
    }

    /// The writes since the last call go into one block.
    pub(super) fn end_transaction(&mut self) {
        if !self.open.is_empty() {
            self.transactions.push(std::mem::take(&mut self.open));
        }
    }

    pub(super) const fn fills(&self, capacity: Capacity) -> bool {
        self.writes >= capacity.writes() || self.bytes >= capacity.lanes * BLOCK_BYTES
    }

    /// The blocks of each lane, in order. No two lanes share a key.
    pub(super) fn schedule(mut self, capacity: Capacity) -> Vec<Vec<Block>> {
        self.end_transaction();
        let is_serial = self.transactions.iter().flatten().any(Write::is_dynamic);
        let lane_of = if is_serial { vec![0; self.transactions.len()] } else { self.assign(capacity.lanes) };
        let mut lanes: Vec<(Vec<Block>, usize)> = vec![Default::default(); capacity.lanes];
        for (transaction, lane) in self.transactions.into_iter().zip(lane_of) {
            let (blocks, last_bytes) = &mut lanes[lane];
            let bytes: usize = transaction.iter().map(|write| weight(&write.words)).sum();
            *last_bytes += bytes;
            match blocks.last_mut() {
                Some(last) if last.len() < capacity.block_writes && *last_bytes <= BLOCK_BYTES => {
                    last.extend(transaction)
                }
                _ => {
                    blocks.push(transaction);
                    *last_bytes = bytes;
                }
            }
        }
        lanes.into_iter().map(|(blocks, _)| blocks).collect()
    }

    /// The lane of each transaction. Lanes take adjacent keys, so that a block spans few shards.
    fn assign(&self, lanes: usize) -> Vec<usize> {
        let count = self.transactions.len();
        let (mut groups, mut first_users) = (Groups((0..count).collect()), BTreeMap::new());
        for (index, transaction) in self.transactions.iter().enumerate() {
            for key in transaction.iter().flat_map(Write::keys) {
                groups.join(index, *first_users.entry(key).or_insert(index));
            }
        }
        let mut unassigned = vec![0; count];
        for (index, transaction) in self.transactions.iter().enumerate() {
            unassigned[groups.root(index)] += transaction.len();
        }
        let (share, mut assigned, mut lane_of) = (self.writes.div_ceil(lanes).max(MIN_LANE_WRITES), 0, vec![0; count]);
        for index in first_users.into_values() {
            let root = groups.root(index);
            if unassigned[root] > 0 {
                lane_of[root] = assigned / share;
                assigned += std::mem::take(&mut unassigned[root]);
            }
        }
        (0..count).map(|index| lane_of[groups.root(index)]).collect()
    }
}

/// A union-find over the indexes of transactions.
struct Groups(Vec<usize>);

impl Groups {
    fn root(&mut self, mut index: usize) -> usize {
        while self.0[index] != index {
            self.0[index] = self.0[self.0[index]];
            index = self.0[index];
        }
        index
    }

    fn join(&mut self, one: usize, other: usize) {
        let (one, other) = (self.root(one), self.root(other));
        self.0[one] = other;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{
        testing::{lines, words},
        write::Purpose,
    };
    use super::*;

    const CAPACITY: Capacity = Capacity { lanes: 4, block_writes: 10 };

    fn scheduled(transactions: impl IntoIterator<Item = Vec<String>>) -> Vec<Vec<Block>> {
        let mut round = Round::default();
        for transaction in transactions {
            for line in transaction {
                round.push(Write { database: 0, words: words(&line), purpose: Purpose::Change });
            }
            round.end_transaction();
        }
        round.schedule(CAPACITY)
    }

    #[test]
    fn independent_writes_use_all_lanes_unless_one_has_patterns() {
        let sets = || (0..400).map(|n| vec![format!("SET k{n} 1")]);
        let sizes = |lanes: Vec<Vec<Block>>| lanes.iter().map(|blocks| blocks.concat().len()).collect::<Vec<_>>();
        assert_eq!(sizes(scheduled(sets())), [100; 4]);
        assert_eq!(sizes(scheduled(sets().chain([vec!["SORT a BY k* STORE b".to_owned()]]))), [401, 0, 0, 0]);
    }

    proptest! {
        #[test]
        fn a_key_keeps_its_order_in_one_lane_and_a_transaction_its_block(
            transactions in prop::collection::vec(prop::collection::vec(0..600u32, 1..3), 0..200),
        ) {
            let line = |key: &u32, index: usize| format!("SET {key} {index}");
            let input: Vec<Vec<_>> =
                transactions.iter().enumerate().map(|(index, keys)| keys.iter().map(|key| line(key, index)).collect()).collect();
            let lanes = scheduled(input.clone());
            let blocks: Vec<_> = lanes.iter().flatten().map(|block| lines(block)).collect();
            prop_assert!(input.iter().all(|whole| blocks.iter().any(|block| block.windows(whole.len()).any(|part| part == whole))));
            let lanes: Vec<_> = lanes.iter().map(|blocks| lines(&blocks.concat())).collect();
            let all = input.concat();
            for key in transactions.concat() {
                let prefix = format!("SET {key} ");
                let of_key = |lines: &Vec<String>| lines.iter().filter(|line| line.starts_with(&prefix)).cloned().collect::<Vec<_>>();
                let users: Vec<_> = lanes.iter().map(of_key).filter(|lines| !lines.is_empty()).collect();
                prop_assert_eq!(users, vec![of_key(&all)]);
            }
        }
    }
}
