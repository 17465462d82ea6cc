//! Imports. Text files, RDB files and live servers are the three sources of one pipeline.

mod file;
mod live;
mod pipeline;
mod rdb;
mod records;
mod redis_keys;
mod retry;
mod store_sink;

pub use file::{FileImport, Resumption};
#[doc(hidden)]
pub use live::follow;
pub use live::{LiveImport, Server};
pub use pipeline::{Import, RERUN};
pub use rdb::{import_rdb, verify_rdb};
pub use records::{BatchSink, SortedSink};
pub(crate) use redis_keys::key_label;
pub use store_sink::StoreSink;
