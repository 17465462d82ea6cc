//! Finds the versions of a key that resyncs have skipped. Calls block.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_authority_client::Change;
use thermocline_authority_client::validation::MAX_VERSIONS;
use thermocline_engine::{KeyRange, Snapshot};
use thermocline_proto::authority::v1::{Gap, Row};

use super::View;
use super::layout::{self, Table};
use crate::error::Result;

impl View<'_> {
    /// The gaps in a key's history between two versions, newest first.
    pub(super) fn gaps(self, key: &Bytes, oldest: u64, newest: u64) -> Result<Vec<Gap>> {
        let (snapshot, mut gaps) = (self.engine.snapshot()?, Vec::new());
        for (through, after) in self.range_deletes_above(&snapshot, key, oldest)?.into_iter().rev() {
            let gap = self.gap(&snapshot, key, after, through)?;
            gaps.extend(gap.filter(|gap| gap.after < newest && oldest < gap.before && gap.before - 1 > gap.after));
            if gaps.len() == MAX_VERSIONS {
                break;
            }
        }
        Ok(gaps)
    }

    /// The versions of the range deletes that contain a key, each with the start of the gap that it records, or 0.
    fn range_deletes_above(self, snapshot: &Snapshot<'_>, key: &Bytes, oldest: u64) -> Result<BTreeMap<u64, u64>> {
        let mut found = BTreeMap::new();
        for bucket in layout::buckets(key) {
            for range in self.changes(snapshot, Table::RangeDeletes.up_to(bucket, u64::MAX)) {
                let Change { key: start, end, version, expires_at_ms: after, .. } = range?;
                if version <= oldest {
                    break;
                }
                if (start..end).contains(key) {
                    let known = found.entry(version).or_default();
                    *known = after.max(*known);
                }
            }
        }
        Ok(found)
    }

    /// A key that a resync delivered has had its version since, so its gap ends there.
    fn gap(self, snapshot: &Snapshot<'_>, key: &[u8], after: u64, through: u64) -> Result<Option<Gap>> {
        let Some(kept) = self.first(snapshot, KeyRange::single(&Table::Kept.row(key, through)))? else {
            return Ok((after > 0).then_some(Gap { after, before: through }));
        };
        let mut versions = self.changes(snapshot, Table::Versions.up_to(key, through));
        let mut next_version = || versions.next().transpose().map(|change| change.map(|change| change.version));
        let before = next_version()?.unwrap_or(through);
        if after > 0 {
            return Ok(Some(Gap { after, before }));
        }
        // Shippers of format 2 record no gap. If the resync brought a new version, all since the one before it may be missing.
        let is_new = self.brought_version(snapshot, &kept)?;
        Ok(is_new.then_some(Gap { after: next_version()?.unwrap_or(0), before }))
    }

    /// Whether the resync that wrote a row of [`Table::Kept`] also wrote the key's last version up to then.
    ///
    /// A restore changes the heights of rows, so an export puts the answer into the row.
    pub(super) fn brought_version(self, snapshot: &Snapshot<'_>, kept: &Row) -> Result<bool> {
        if let Some(answer) = kept.value.first() {
            return Ok(*answer != 0);
        }
        Ok(self.first(snapshot, layout::versions_of_kept(&kept.key))?.is_some_and(|row| row.height == kept.height))
    }
}
