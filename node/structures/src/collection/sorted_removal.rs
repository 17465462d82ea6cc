//! Removes a range of a sorted set in bounded memory, by deleting its members or by rewriting the others.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::sorted::without;
use super::{Collection, Position, Window};
use crate::error::Result;
use crate::limits::HELD_OVERHEAD_BYTES;
use crate::transaction::Transaction;

/// The first scan keeps the members up to this size, which saves a second one.
const KEPT_BYTES: usize = 2 << 20;

/// The result of a scan.
#[derive(Default)]
struct Found {
    count: usize,
    member_bytes: usize,
    ends: Option<RangeInclusive<Position>>,
    /// The first members.
    members: Vec<Bytes>,
}

impl Found {
    fn add(&mut self, position: Position, kept_bytes: usize) {
        self.count += 1;
        self.member_bytes += position.member.len();
        if self.count * HELD_OVERHEAD_BYTES + self.member_bytes <= kept_bytes {
            self.members.push(Bytes::copy_from_slice(&position.member));
        }
        self.ends = Some(match self.ends.take().map(RangeInclusive::into_inner) {
            None => position.clone()..=position,
            Some((first, last)) if position < first => position..=last,
            Some((first, _)) => first..=position,
        });
    }
}

impl Collection {
    /// Removes the members with these ranks.
    pub(crate) fn remove_ranks(&mut self, tx: &mut Transaction<'_>, ranks: Range<usize>) -> Result<()> {
        let window = self.rank_window(ranks, false);
        self.remove_between(tx, &(Position::MIN..Position::MAX), window, &|_| true)
    }

    /// Removes the members in a window of a range that it `selects`.
    pub(crate) fn remove_between(
        &mut self,
        tx: &mut Transaction<'_>,
        range: &Range<Position>,
        window: Window,
        selects: &dyn Fn(&Bytes) -> bool,
    ) -> Result<()> {
        let scan = |set: &Self, tx: &mut Transaction<'_>, kept_bytes| -> Result<Found> {
            let mut found = Found::default();
            set.visit(tx, range, window, |_, position| {
                if selects(&position.member) {
                    found.add(position, kept_bytes);
                }
                Ok(())
            })?;
            Ok(found)
        };
        self.bulk(tx, |set, tx| {
            let Found { count, member_bytes, ends, mut members } = scan(set, tx, KEPT_BYTES)?;
            let Some(ends) = ends else { return Ok(()) };
            if count == set.len() {
                set.clear();
                return Ok(());
            }
            // A member is held, read from its bucket, and in the key of its index record.
            if set.prefers_rewrite(tx, count) || !set.can_delete(tx, count, 2 * member_bytes) {
                set.scores_stale = (true, true);
                let stays = |position: &Position| !(ends.contains(position) && selects(&position.member));
                let len = set.len().saturating_sub(count);
                return set.rewrite(tx, len, set.all_subkeys(), |subkey, value| without(stays, subkey, value));
            }
            if members.len() < count {
                members = scan(set, tx, usize::MAX)?.members;
            }
            set.remove(tx, &members).map(drop)
        })
    }
}
