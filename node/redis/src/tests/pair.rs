//! Two front ends that share their records and reach each other.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;

use super::support::{Fake, POOL_BYTES, start_v2};
use crate::{Frontend, Message, Peers, Topic};

#[derive(Default)]
struct Other(OnceLock<Weak<Frontend>>);

impl Peers for Other {
    fn publish<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<u64>> {
        let other = self.0.get().and_then(Weak::upgrade);
        Box::pin(async move { messages.iter().filter_map(|message| Some(other.as_ref()?.deliver(message))).collect() })
    }

    fn subscriptions<'a>(&'a self, _: Topic, _: &'a [Bytes]) -> BoxFuture<'a, Vec<(Bytes, u64)>> {
        Box::pin(async { Vec::new() })
    }

    fn resolve_cursor(&self, _: u64) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async { None })
    }
}

pub(super) fn start_pair() -> ([Arc<Frontend>; 2], Arc<Fake>) {
    let (fake, peers) = (start_v2().1, <[Arc<Other>; 2]>::default());
    let nodes = [0, 1].map(|n| Frontend::new(fake.clone(), peers[n].clone(), fake.clone(), POOL_BYTES, n as u64));
    for (peer, other) in peers.iter().zip(nodes.iter().rev()) {
        peer.0.set(Arc::downgrade(other)).unwrap();
    }
    (nodes, fake)
}
