//! The ordered records that programs run on.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Bound;

use bytes::Bytes;

/// The role of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A string: the same record that the gRPC API reads and writes.
    Plain,
    /// The head of a hash, set, sorted set, list or stream, or of a large or sparse string.
    Collection,
    /// An element of a large collection.
    Element,
}

/// A record without its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The stored bytes.
    pub value: Bytes,
    /// The version that `WATCH` compares. Ignored in changes.
    pub version: u64,
    /// Expiry in milliseconds since the Unix epoch; 0 means never.
    pub expires_at_ms: u64,
    /// The role of the record.
    pub kind: Kind,
}

impl Entry {
    pub(crate) fn new(kind: Kind, value: Bytes, expires_at_ms: u64) -> Self {
        Self { value, version: 0, expires_at_ms, kind }
    }
}

/// Read access to a store. Implementations hide expired records.
pub trait Records {
    /// A failed read. It aborts the program.
    type Error;

    /// Reads one record.
    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Self::Error>;

    /// As [`get`](Self::get), but may leave out the value of a plain record, so an archived one need not be fetched.
    fn metadata(&mut self, key: &[u8]) -> Result<Option<Entry>, Self::Error> {
        self.get(key)
    }

    /// Reads the first `limit` records of `[start, end)`, or the last ones in descending order if `reverse` is set.
    /// Returns fewer only if the range has no more.
    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Self::Error>;

    /// Announces element records that the program is about to [`get`](Self::get). A remote store reads them together.
    #[doc(hidden)]
    fn prefetch(&mut self, _keys: &mut dyn Iterator<Item = Bytes>) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Whether the program may write `key`. A collection stays one record if its element keys are not owned.
    fn owns(&self, key: &[u8]) -> bool;

    /// Called once a script has run for a while. A store on an async worker fails, and runs the program again on a thread.
    #[doc(hidden)]
    fn before_long_work(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// The time by which the fields of the hash at `key` expire: that of its shard. `None` if the program runs at that time.
    #[doc(hidden)]
    fn field_clock(&mut self, _key: &[u8]) -> Result<Option<u64>, Self::Error> {
        Ok(None)
    }

    /// The program has hidden a hash's field because this deadline has passed, or relies on the field until it does.
    #[doc(hidden)]
    fn note_deadline(&mut self, _at_ms: u64) {}

    /// Asks for work of any length on the collection at `key`, and returns an unused generation to [`stage`](Self::stage). A
    /// store that must first lock the key fails, and runs the program again. `None` leaves the program within its limits.
    #[doc(hidden)]
    fn begin_staging(&mut self, _key: &[u8]) -> Result<Option<u64>, Self::Error> {
        Ok(None)
    }

    /// Stores the keys and values of elements at once, so that later reads find them. They belong to one generation from
    /// [`begin_staging`](Self::begin_staging).
    #[doc(hidden)]
    fn stage(&mut self, _elements: Vec<(Bytes, Bytes)>) -> Result<(), Self::Error> {
        Ok(())
    }

    /// The limit on the locks of the changes, if they commit as a transaction across shards.
    #[doc(hidden)]
    fn transaction_bytes(&self) -> Option<usize> {
        None
    }
}

/// The result of a program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The encoded replies of the commands, in order. Empty if a watched key has changed. A version 2 program may wrap them
    /// in an envelope, which `Output::decode` opens.
    pub reply: Bytes,
    /// The records to write or delete atomically, in key order, each key once.
    pub changes: Vec<(Bytes, Option<Entry>)>,
    /// The work done, including that of failed commands: one step per element, and one per 128 bytes.
    pub steps: usize,
}

/// Records in memory, for tests and for programs without keys. It has no clock and hides nothing.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// All records, by key.
    pub entries: BTreeMap<Bytes, Entry>,
    /// The number of records requested by `get` or returned by `scan`.
    pub reads: usize,
    /// The number of records that programs have staged.
    #[doc(hidden)]
    pub staged: usize,
    version: u64,
}

impl Memory {
    /// Applies the changes of a program under a new version.
    pub fn apply(&mut self, changes: Vec<(Bytes, Option<Entry>)>) {
        self.version += 1;
        for (key, entry) in changes {
            match entry {
                Some(entry) => self.entries.insert(key, Entry { version: self.version, ..entry }),
                None => self.entries.remove(&key),
            };
        }
    }
}

impl Records for Memory {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Infallible> {
        self.reads += 1;
        Ok(self.entries.get(key).cloned())
    }

    fn scan(
        &mut self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Entry)>, Infallible> {
        let found: Vec<_> = range(&self.entries, start, end, reverse).take(limit).collect();
        self.reads += found.len();
        Ok(found)
    }

    fn owns(&self, _: &[u8]) -> bool {
        true
    }

    fn begin_staging(&mut self, _: &[u8]) -> Result<Option<u64>, Infallible> {
        self.version += 1;
        Ok(Some(self.version))
    }

    fn stage(&mut self, elements: Vec<(Bytes, Bytes)>) -> Result<(), Infallible> {
        self.staged += elements.len();
        self.apply(elements.into_iter().map(|(key, value)| (key, Some(Entry::new(Kind::Element, value, 0)))).collect());
        Ok(())
    }
}

/// Iterates over `[start, end)` in either direction. Inverted bounds give an empty range.
pub(crate) fn range<'a, V: Clone>(
    map: &'a BTreeMap<Bytes, V>,
    start: &[u8],
    end: &[u8],
    reverse: bool,
) -> impl Iterator<Item = (Bytes, V)> + use<'a, V> {
    let mut range = map.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))));
    std::iter::from_fn(move || if reverse { range.next_back() } else { range.next() })
        .map(|(key, value)| (key.clone(), value.clone()))
}
