//! Tests against a model of the cluster. `tests/cluster` has those against real nodes.

#![allow(clippy::unwrap_in_result)]

mod cluster;
mod files;
mod oracle;
mod scenarios;
mod simulation;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::Connection;

use crate::database::open;
use crate::host::Host;
use crate::keys::Prefix;
use crate::{Lookup, Options, Store};

const PREFIX: &[u8] = b"u/";

#[derive(Default)]
struct FakeHost {
    now_ms: AtomicU64,
    ids: AtomicU64,
}

impl FakeHost {
    fn advance(&self, ms: u64) {
        self.now_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Host for Arc<FakeHost> {
    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    fn unique_id(&self) -> String {
        self.ids.fetch_add(1, Ordering::Relaxed).to_string()
    }
}

fn in_memory(device: &str) -> Connection {
    open::open(Path::new(":memory:"), PREFIX, device).unwrap()
}

fn store_on(connection: Connection, options: Options, host: &Arc<FakeHost>) -> Store {
    Store::new(connection, Prefix::new(PREFIX).unwrap(), options, Box::new(Arc::clone(host))).unwrap()
}

fn value(text: &str) -> Lookup {
    Lookup::Value(text.into())
}
