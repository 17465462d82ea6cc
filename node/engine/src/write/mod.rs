//! Writing: stripes, versions, batches, conditions, the buffered queue.

pub(crate) mod backpressure;
pub(crate) mod batch;
pub(crate) mod buffered;
pub(crate) mod bulk;
pub(crate) mod group_sync;
pub(crate) mod loads;
mod relief;
pub(crate) mod stripes;
#[cfg(test)]
mod sync_test;
pub(crate) mod transaction;
pub(crate) mod versions;
pub(crate) mod writer;
