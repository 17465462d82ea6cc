//! The change feed of a cluster, on top of each node's [`Journal`](thermocline_shard::feed::Journal) (docs/get-started/watch.md).
//!
//! A consumer holds a cursor and polls for the page that follows it. `source` serves a poll from this node, and `routing` finds the
//! node that can. For backups, `changes` reads a `batch` from all shards, and `retention` keeps the changes on disk. `strings` expands
//! the sparse Redis strings in a page.

mod batch;
mod changes;
mod poll;
mod retention;
mod routing;
mod source;
pub(crate) mod strings;

use std::sync::Arc;

use thermocline_cluster::Cluster;
use thermocline_kv::{ErrorKind, Result, Store};
use thermocline_shard::feed::Span;

pub(crate) use self::poll::{Poll, Polled};
pub(crate) use self::source::changed;

/// The default size of a bulk page. A stalled consumer holds a few of them.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// Reads the changes of any shard. Cheap to clone.
#[derive(Clone)]
pub struct Feed {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) store: Arc<Store>,
}

impl Feed {
    pub const fn new(cluster: Arc<Cluster>, store: Arc<Store>) -> Self {
        Self { cluster, store }
    }
}

pub(crate) fn requested_span(start: &[u8], end: &[u8]) -> Result<Span> {
    Span::new(start, end).ok_or_else(|| ErrorKind::Invalid.error("the range is empty, or starts at a reserved key"))
}
