//! Verifies the checksums of the `meta` column family.

use super::Engine;
use crate::error::{EngineError, RocksContext};

impl Engine {
    /// Reads all of the `meta` column family, which holds the replicas' own records.
    ///
    /// # Errors
    /// When a block of it is corrupt or cannot be read.
    #[doc(hidden)]
    pub fn check_metadata(&self) -> Result<(), EngineError> {
        let database = &self.components.storage.database;
        let mut options = rocksdb::ReadOptions::default();
        options.fill_cache(false);
        let mut iterator = database.raw().raw_iterator_cf_opt(database.meta(), options);
        iterator.seek_to_first();
        while iterator.valid() {
            iterator.next();
        }
        iterator.status().attempting("read the meta column family")
    }
}
