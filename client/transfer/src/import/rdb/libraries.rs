//! Merges the function libraries of an RDB file into those of the cluster.

use bytes::Bytes;
use thermocline_backup::chain;
use thermocline_client::{Batch, Client};
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_structures::rdb::Libraries;

use crate::{error::BoxError, tally::Tally};

pub(super) struct PendingLibraries<'a> {
    client: Client,
    tally: &'a Tally,
    sources: Vec<Bytes>,
    bytes: usize,
}

impl<'a> PendingLibraries<'a> {
    pub(super) const fn new(client: Client, tally: &'a Tally) -> Self {
        Self { client, tally, sources: Vec::new(), bytes: 0 }
    }

    pub(super) fn push(&mut self, source: Bytes) {
        if self.bytes + source.len() > MAX_VALUE_BYTES {
            return self.tally.skip_library(&source, "the libraries together exceed 8 MiB");
        }
        self.bytes += source.len();
        self.sources.push(source);
    }

    /// Stores the libraries, and reports those that it could not store as skipped.
    pub(super) async fn store(mut self) {
        if !self.sources.is_empty()
            && let Err(error) = Box::pin(self.merge()).await
        {
            self.sources.iter().for_each(|source| self.tally.skip_library(source, chain(&*error)));
        }
    }

    async fn merge(&mut self) -> Result<(), BoxError> {
        let key = Libraries::key();
        let (mut libraries, batch) = match self.client.get(key.clone()).await? {
            Some(stored) => (
                Libraries::decode(&stored.value).ok_or("the cluster's libraries are corrupt; run FUNCTION FLUSH")?,
                Batch::new().when_version(key.clone(), stored.version),
            ),
            None => (Libraries::default(), Batch::new().when_absent(key.clone())),
        };
        self.sources.retain(|source| {
            libraries.replace(source.clone()).inspect_err(|reason| self.tally.skip_library(source, reason)).is_ok()
        });
        self.client.write(batch.put(key, libraries.encode())).await?;
        Ok(())
    }
}
