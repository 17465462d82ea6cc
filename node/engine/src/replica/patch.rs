//! Repairs a lost range in place, page by page, from another replica that may have lost other ranges (ADR 0038).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Replicas;
use super::watches::Watch;
use crate::batch::RecordChange;
use crate::error::{EngineError, Result};
use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::limits::{MAX_VERSION, STRIPES};
use crate::quarantine::{Entry, LostRange};
use crate::range::KeyRange;
use crate::read::scan::Reach;

/// A page ends with the record that reaches this size. All writers wait while one is stored.
const PAGE_BYTES: usize = 1 << 20;

/// The repair of one page of a lost range, while both replicas go on applying their log.
///
/// 1. Begin the patch. From then on, it notes the keys that this replica writes.
/// 2. Have the other replica salvage the range, after a read barrier.
/// 3. Apply the page, after a read barrier of this replica.
///
/// The page then shows a moment between steps 1 and 3. A key that was not written between them still has the page's record, and
/// one that was written needs no repair.
#[doc(hidden)]
#[derive(Debug)]
pub struct Patch {
    watch: Arc<Watch>,
    known: Vec<LostRange>,
}

/// The current records of a range, as far as a store has them.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct SalvagedPage {
    /// The keys that the page covers.
    pub range: KeyRange,
    /// The live records, with their stored versions.
    pub records: Vec<RecordChange>,
    /// The parts of the range in which records may be missing.
    pub lost: Vec<KeyRange>,
}

/// The newest stored record of each key, tombstones and outdated ones included.
struct StoredPage {
    range: KeyRange,
    records: Vec<RecordChange>,
    lost: Vec<Entry>,
}

impl Replicas {
    pub(crate) fn salvage(&self, range: &KeyRange) -> Result<SalvagedPage> {
        let StoredPage { range, mut records, lost } = self.stored_page(range, true)?;
        records.retain(|record| {
            record.value.is_some() && !lost.iter().any(|entry| entry.refuses(&record.key, Some(record.version)))
        });
        Ok(SalvagedPage { range, records, lost: lost.iter().map(|entry| entry.range().clone()).collect() })
    }

    pub(crate) fn begin_patch(&self, range: KeyRange) -> Patch {
        // In this order, the known losses include no write that the watch has noted.
        let known = self.storage.quarantine.ranges();
        Patch { watch: self.watches.begin(range), known }
    }

    pub(crate) fn apply_patch(&self, Patch { watch, known }: Patch, page: SalvagedPage) -> Result<Option<KeyRange>> {
        let wanted = &watch.range;
        if !wanted.covers(&page.range) || !page.range.contains(wanted.start()) {
            return Err(EngineError::Invalid(format!("a page of {:?} cannot repair {wanted:?}", page.range)));
        }
        page.records.iter().try_for_each(RecordChange::check)?;
        self.storage.database.check()?;
        self.storage.admit_undamaged()?;
        let StoredPage { range, records: own, .. } = self.stored_page(&page.range, false)?;
        let mut repaired = vec![range.clone()];
        for lost in &page.lost {
            repaired = repaired.iter().flat_map(|part| part.without(lost)).collect();
        }
        let theirs = page.records.into_iter().filter(|record| range.contains(&record.key));
        let mut changes = corrections(own, theirs, &repaired);
        if changes.iter().any(|change| !change.attributes.is_none()) {
            self.storage.allow_attributes()?;
        }
        self.capacity.wait_to_apply(changes.iter().map(RecordChange::put_bytes).sum())?;

        let stripes = self.locks.stripes.write_many(&mut (0..STRIPES as u32).collect());
        self.locks.fences.admit(&range, false)?;
        let changed = || EngineError::Invalid(format!("the range {wanted:?} has changed too much during its repair"));
        let written = watch.take_written().ok_or_else(changed)?;
        changes.retain(|change| !written.contains(&change.key[..]));
        self.write_changes(&stripes, &changes, &self.stage_changes(&changes, |_| 0, &[])?)?;
        self.storage.quarantine.lift_known(&self.storage.database, &known, &repaired);
        drop(stripes);

        for change in &changes {
            self.writer.observer.written(&change.key, change.value.as_deref(), change.attributes);
        }
        Ok(wanted.without(&range).pop())
    }

    fn stored_page(&self, range: &KeyRange, with_values: bool) -> Result<StoredPage> {
        let mut snapshot = self.reader.snapshot()?;
        let mut page = StoredPage { range: range.clone(), records: Vec::new(), lost: snapshot.take_lost(range) };
        let (mut merge, mut bytes) = (snapshot.merge(range, false, Reach::Few), 0);
        while let Some(merged) = merge.next(with_values).map_err(|error| self.storage.merge_error(error))? {
            let key = Bytes::copy_from_slice(keys::decode(&merged.data_key).unwrap_or(&merged.data_key));
            if bytes >= PAGE_BYTES {
                page.range = range.until_key(&key);
                break;
            }
            bytes += size_of::<RecordChange>() + key.len() + merged.payload.len();
            let value = (merged.kind != RecordKind::Tombstone).then(|| merged.payload.into());
            page.records.push(RecordChange { key, value, version: merged.version, attributes: merged.attributes });
        }
        Ok(page)
    }
}

/// The writes that give a store another one's records. Those are complete only in the `repaired` ranges.
///
/// There, a record that the store seems to have is written too: it may be a clean copy whose source is lost.
fn corrections(
    own: Vec<RecordChange>,
    theirs: impl Iterator<Item = RecordChange>,
    repaired: &[KeyRange],
) -> Vec<RecordChange> {
    let is_repaired = |record: &RecordChange| repaired.iter().any(|range| range.contains(&record.key));
    let mut own: BTreeMap<Bytes, RecordChange> = own.into_iter().map(|record| (record.key.clone(), record)).collect();
    let mut changes: Vec<RecordChange> = theirs
        .filter(|record| own.remove(&record.key).is_none_or(|own| own.version < record.version) || is_repaired(record))
        .collect();
    changes.extend(own.into_values().filter(is_repaired).map(|record| RecordChange {
        // Not above any later write of the key (I2).
        version: record.version.saturating_add(record.value.is_some().into()).min(MAX_VERSION),
        key: record.key,
        value: None,
        attributes: Attributes::NONE,
    }));
    changes
}
