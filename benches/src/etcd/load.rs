//! Writes of single keys or transactions, the same for both stores.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context;
use bytes::Bytes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tonic::transport::{Channel, Endpoint};

use crate::closed_loop::ClosedLoop;
use crate::load::{key, value};

/// Keys under each prefix: enough that clients seldom meet.
const KEYS: u64 = 100_000;

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// Three connections to one server, which calls use in turn.
pub struct Connections {
    channels: Vec<Channel>,
    turn: AtomicUsize,
}

impl Connections {
    pub async fn open(url: String) -> anyhow::Result<Self> {
        let server = Endpoint::from_shared(url)?.tcp_nodelay(true).http2_adaptive_window(true);
        let mut channels = Vec::new();
        for _ in 0..3 {
            channels.push(server.connect().await.with_context(|| format!("connect to {}", server.uri()))?);
        }
        Ok(Self { channels, turn: AtomicUsize::new(0) })
    }

    pub fn channel(&self) -> Channel {
        self.channels[self.turn.fetch_add(1, Ordering::Relaxed) % self.channels.len()].clone()
    }
}

/// A store that is written to.
pub trait Target: Send + Sync + 'static {
    /// What it is called.
    const NAME: &'static str;

    /// Beginnings of keys; a transaction stays within one.
    fn prefixes(&self) -> &[Bytes];

    /// Writes one pair, or several in one transaction; answered when they are synced.
    fn write(&self, pairs: Vec<Pair>) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// What is sent.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub load: ClosedLoop,
    /// Keys of one call.
    pub batch: usize,
    /// Of a value.
    pub bytes: usize,
}

impl Load {
    /// Runs all clients to the end, and returns the rate of acknowledged keys.
    pub async fn keys_per_second<T: Target>(self, target: &Arc<T>) -> anyhow::Result<f64> {
        let target = Arc::clone(target);
        let measured = self.load.run(T::NAME, move |random| {
            let (pairs, target) = (self.pairs(random, target.prefixes()), Arc::clone(&target));
            async move { target.write(pairs).await }
        });
        Ok(measured.await?.per_second * self.batch as f64)
    }

    /// Keys that follow each other from a drawn one on, so that none is in a transaction twice: etcd refuses that.
    fn pairs(&self, random: &mut ChaCha8Rng, prefixes: &[Bytes]) -> Vec<Pair> {
        let prefix = &prefixes[random.random_range(0..prefixes.len())];
        let first = random.random_range(0..KEYS);
        (0..self.batch as u64)
            .map(|step| {
                let key = [prefix, key((first + step) % KEYS).as_slice()].concat();
                (key.into(), value(random, self.bytes).into())
            })
            .collect()
    }
}
