//! Lists keys in order, without the elements of collections.

use bytes::Bytes;
use thermocline_structures::{Kind, elements_end, head_of};

use crate::{Failure, Frontend, Scan, Storage};

/// The most records that one page reads.
pub(crate) const PAGE_RECORDS: usize = 1000;
/// `RANDOMKEY` chooses among this many neighbours.
const SAMPLE_RECORDS: usize = 128;

/// An iteration over the keys with a prefix.
pub(crate) struct Walk {
    /// `None` at the end.
    pub(crate) position: Option<Bytes>,
    end: Vec<u8>,
}

impl Walk {
    pub(crate) fn new(prefix: &[u8], from: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        while end.pop_if(|last| *last == u8::MAX).is_some() {}
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        Self { position: Some(Bytes::copy_from_slice(prefix.max(from))), end }
    }

    /// The keys among the next `limit` records. `None` at the end.
    pub(crate) async fn page(
        &mut self,
        storage: &dyn Storage,
        limit: usize,
    ) -> Result<Option<Vec<(Bytes, Kind)>>, Failure> {
        let Some(start) = self.position.take().filter(|start| self.end.is_empty() || *start < self.end) else {
            return Ok(None);
        };
        // The extra record shows where the next page starts, or that there is none.
        let scan = Scan { start: &start, end: &self.end, reverse: false, limit: limit + 1, keys_only: true };
        let mut records = storage.scan(scan).await?;
        self.position = records.get(limit).map(|(key, entry)| match head_of(key) {
            Some(head) if entry.kind == Kind::Element => elements_end(head),
            _ => Bytes::copy_from_slice(key),
        });
        records.truncate(limit);
        let keys = records.into_iter().filter(|(_, entry)| entry.kind != Kind::Element);
        // Copied, because a key may share its buffer with the whole page.
        Ok(Some(keys.map(|(key, entry)| (Bytes::copy_from_slice(&key), entry.kind)).collect()))
    }

    /// The first page that has a key; empty if there is none.
    async fn sample(&mut self, storage: &dyn Storage) -> Result<Vec<(Bytes, Kind)>, Failure> {
        while let Some(keys) = self.page(storage, SAMPLE_RECORDS).await? {
            if !keys.is_empty() {
                return Ok(keys);
            }
        }
        Ok(Vec::new())
    }
}

impl Frontend {
    /// One of the keys that follow a random point between the first and the last key.
    pub(crate) async fn random_key(&self) -> Result<Option<Bytes>, Failure> {
        let (storage, mut walk) = (&*self.storage, Walk::new(b"", b""));
        let mut keys = walk.sample(storage).await?;
        let backwards = Scan { start: b"", end: b"", reverse: true, limit: 1, keys_only: true };
        if let (Some((first, _)), Some(_)) = (keys.first(), &walk.position)
            && let Some((last, _)) = storage.scan(backwards).await?.pop()
        {
            let mut rest = Walk::new(b"", &between(first, &last, self.random()));
            let later = rest.sample(storage).await?;
            // A sample that reaches the last key wraps around, so that the first keys can be drawn too.
            keys = if rest.position.is_none() { [later, keys].concat() } else { later };
        }
        Ok((self.random() as usize).checked_rem(keys.len()).map(|index| keys.swap_remove(index).0))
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
