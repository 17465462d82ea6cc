//! Lists and deletes the keys of a database, which are spread over several ranges of stored keys.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_structures::keys::{self, Listed};
use thermocline_structures::{Kind, elements_end, head_of};

use crate::compat::CONCURRENT_READS;
use crate::{Failure, Frontend, Scan, Storage};

/// The most records that one page reads.
pub(crate) const PAGE_RECORDS: usize = 1000;
/// `RANDOMKEY` chooses among this many neighbours.
const SAMPLE_RECORDS: usize = 128;

/// A client's key, as it is stored.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) database: u8,
    pub(crate) stored: Bytes,
    pub(crate) kind: Kind,
    pub(crate) expires_at_ms: u64,
    /// `None` if the stored key holds only a hash of the name.
    name: Option<Bytes>,
}

/// An iteration over keys in their stored order. It skips elements and internal records.
pub(crate) struct Walk {
    /// The remaining ranges, none of them empty.
    ranges: VecDeque<(Bytes, Bytes)>,
}

impl Walk {
    /// The names with a prefix and all hashed names, starting at the stored key `from`.
    pub(crate) fn new(database: u8, prefix: &[u8], from: &[u8]) -> Self {
        let from = Bytes::copy_from_slice(from);
        let ranges = keys::ranges(database, prefix).into_iter().map(|(start, end)| (start.max(from.clone()), end));
        Self { ranges: ranges.filter(|(start, end)| start < end).collect() }
    }

    /// The keys of the selected databases.
    pub(crate) fn of_databases(is_selected: impl Fn(u8) -> bool) -> Self {
        let mut ranges = ranges_of_all_databases();
        for (_, from, to) in keys::sections().filter(|(database, ..)| !is_selected(*database)) {
            let around = |(start, end): &(Bytes, Bytes)| {
                [(start.clone(), end.min(&from).clone()), (start.max(&to).clone(), end.clone())]
            };
            ranges = ranges.iter().flat_map(around).filter(|(start, end)| start < end).collect();
        }
        Self { ranges: ranges.into() }
    }

    /// The stored key at which the next page starts. `None` at the end.
    pub(crate) fn position(&self) -> Option<Bytes> {
        self.ranges.front().map(|(start, _)| start.clone())
    }

    /// The keys among the next `limit` records. `None` at the end.
    pub(crate) async fn page(&mut self, storage: &dyn Storage, mut limit: usize) -> Result<Option<Vec<Key>>, Failure> {
        if self.ranges.is_empty() {
            return Ok(None);
        }
        let mut page = Vec::new();
        while let Some((start, end)) = self.ranges.pop_front() {
            // The extra record shows where the next page starts, or that the range has no more.
            let scan = Scan { start: &start, end: &end, reverse: false, limit: limit + 1, keys_only: true };
            let records = storage.scan(scan).await?;
            for (key, entry) in records.iter().take(limit).filter(|(_, entry)| entry.kind != Kind::Element) {
                // Copied, because a key may share its buffer with the whole page.
                let stored = Bytes::copy_from_slice(key);
                let (database, name) = match keys::listed(&stored) {
                    Listed::Name(database, name) => (database, Some(name)),
                    Listed::Hashed(database) => (database, None),
                    Listed::Internal => continue,
                };
                page.push(Key { database, stored, kind: entry.kind, expires_at_ms: entry.expires_at_ms, name });
            }
            let next = records.get(limit).map(|(key, entry)| match head_of(key) {
                Some(head) if entry.kind == Kind::Element => elements_end(head),
                _ => Bytes::copy_from_slice(key),
            });
            if let Some(next) = next.filter(|next| *next < end) {
                self.ranges.push_front((next, end));
                break;
            }
            limit = limit.saturating_sub(records.len());
        }
        Ok(Some(page))
    }

    /// The names of the first page that has any.
    async fn sample(&mut self, storage: &dyn Storage) -> Result<Vec<(Bytes, Key)>, Failure> {
        while let Some(page) = self.page(storage, SAMPLE_RECORDS).await? {
            let named = with_names(storage, page).await?;
            if !named.is_empty() {
                return Ok(named);
            }
        }
        Ok(Vec::new())
    }
}

/// Pairs keys with their names. It leaves out a hashed key that has been deleted meanwhile.
pub(crate) async fn with_names(storage: &dyn Storage, mut page: Vec<Key>) -> Result<Vec<(Bytes, Key)>, Failure> {
    let hashed: Vec<Key> = page.extract_if(.., |key| key.name.is_none()).collect();
    let read_name = |key: Key| async move {
        let Some(record) = keys::name_record(&key.stored) else { return Ok(key) };
        Ok::<_, Failure>(Key { name: storage.peek(record).await?.map(|entry| entry.value), ..key })
    };
    let hashed: Vec<Key> = stream::iter(hashed).map(read_name).buffered(CONCURRENT_READS).try_collect().await?;
    Ok(page.into_iter().chain(hashed).filter_map(|key| Some((key.name.clone()?, key))).collect())
}

/// All stored keys except those of scripts, functions and settings.
fn ranges_of_all_databases() -> Vec<(Bytes, Bytes)> {
    let system = keys::system(b"");
    let after = keys::ranges(0, b"").into_iter().filter(|(start, _)| *start > system);
    std::iter::once((Bytes::new(), system.clone())).chain(after).collect()
}

impl Frontend {
    /// One of the keys that follow a random point between the first and the last key.
    pub(crate) async fn random_key(&self, database: u8) -> Result<Option<Bytes>, Failure> {
        let (storage, mut walk) = (&*self.storage, Walk::new(database, b"", b""));
        let mut keys = walk.sample(storage).await?;
        if let (Some((_, first)), Some((start, end))) = (keys.first(), walk.ranges.front())
            && let backwards = (Scan { start, end, reverse: true, limit: 1, keys_only: true })
            && let Some((last, _)) = storage.scan(backwards).await?.pop()
        {
            let mut rest = Walk::new(database, b"", &between(&first.stored, &last, self.random()));
            let later = rest.sample(storage).await?;
            // A sample that reaches the last key wraps around, so that the first keys can be drawn too.
            keys = if rest.ranges.is_empty() { [later, keys].concat() } else { later };
        }
        Ok((self.random() as usize).checked_rem(keys.len()).map(|index| keys.swap_remove(index).0))
    }

    /// Deletes the keys of one database, or of all.
    pub(crate) async fn flush(&self, database: Option<u8>) -> Result<(), Failure> {
        let ranges = database.map_or_else(ranges_of_all_databases, |database| keys::ranges(database, b""));
        for (index, (start, end)) in ranges.into_iter().enumerate() {
            match self.storage.delete_range(start, end).await {
                // A storage that implements neither method holds nothing but database 0.
                Err(Failure::Invalid(_)) if !self.storage.runs_v2_programs() => return self.storage.clear().await,
                Err(Failure::Unavailable(reason)) if index > 0 => {
                    return Err(Failure::Final(format!("only a part of the keys was deleted: {reason}")));
                }
                result => result?,
            }
        }
        Ok(())
    }
}

/// Interpolates the eight bytes after the common prefix.
fn between(first: &[u8], last: &[u8], random: u64) -> Vec<u8> {
    let common = first.iter().zip(last).take_while(|(left, right)| left == right).count();
    let number = |key: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| key.get(common + at).copied().unwrap_or(0)));
    let low = number(first);
    let point = low + random % number(last).saturating_sub(low).max(1);
    [&first[..common], &point.to_be_bytes()].concat()
}
