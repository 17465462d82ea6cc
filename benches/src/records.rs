//! Loads on Thermocline, through the Rust client with default options.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_client::{Batch, Client, ScanOptions};

use crate::closed_loop::{ClosedLoop, Measured};
use crate::load::{key, value};

const NAME: &str = "Thermocline";
/// Keys of one `BatchGet`, and of one batch of the initial load.
pub const BATCH_KEYS: usize = 1000;

/// Records whose keys are spread evenly over the key space.
#[derive(Clone)]
pub struct Records {
    keys: Arc<[Bytes]>,
    value_bytes: usize,
}

impl Records {
    /// Writes `count` records to a cluster that has one shard.
    pub async fn load(client: &Client, count: u64, value_bytes: usize, seed: u64) -> anyhow::Result<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // Keys from FF FF on are reserved.
        let spread = |number| [&[(number % 255) as u8], key(number).as_slice()].concat().into();
        let keys: Arc<[Bytes]> = (0..count).map(spread).collect();
        for chunk in keys.chunks(BATCH_KEYS) {
            let mut batch = Batch::with_capacity(chunk.len());
            for key in chunk {
                batch.push_put(key.clone(), value(&mut random, value_bytes));
            }
            client.write(batch).await.context("load the records")?;
        }
        Ok(Self { keys, value_bytes })
    }

    fn draw(&self, random: &mut ChaCha8Rng) -> Bytes {
        self.keys[random.random_range(0..self.keys.len())].clone()
    }

    /// Linearizable reads of uniformly drawn keys.
    pub async fn gets(&self, client: &Client, load: ClosedLoop) -> anyhow::Result<Measured> {
        let (records, client) = (self.clone(), Arc::new(client.clone()));
        load.run(NAME, move |random| {
            let (client, key) = (Arc::clone(&client), records.draw(random));
            async move { client.get(key).await?.map(drop).context("a record is missing") }
        })
        .await
    }

    /// Single puts to uniformly drawn keys.
    pub async fn puts(&self, client: &Client, load: ClosedLoop) -> anyhow::Result<Measured> {
        let (records, client) = (self.clone(), Arc::new(client.clone()));
        load.run(NAME, move |random| {
            let (client, key, value) = (Arc::clone(&client), records.draw(random), value(random, records.value_bytes));
            async move { Ok(client.put(key, value).await.map(drop)?) }
        })
        .await
    }

    /// `BatchGet` requests of [`BATCH_KEYS`] uniformly drawn keys.
    pub async fn batch_gets(&self, client: &Client, load: ClosedLoop) -> anyhow::Result<Measured> {
        let (records, client) = (self.clone(), Arc::new(client.clone()));
        load.run(NAME, move |random| {
            let keys: Vec<Bytes> = (0..BATCH_KEYS).map(|_| records.draw(random)).collect();
            let client = Arc::clone(&client);
            async move {
                ensure!(client.batch_get(&keys).await?.iter().all(Option::is_some), "a record is missing");
                Ok(())
            }
        })
        .await
    }

    /// Scans all records again and again with one client, and returns the megabytes of keys and values per second.
    pub async fn scans(&self, client: &Client, length: Duration) -> anyhow::Result<f64> {
        let (begun, mut bytes) = (Instant::now(), 0);
        while begun.elapsed() < length {
            let (mut scan, mut records) = (client.scan(ScanOptions::default()), 0);
            while let Some(chunk) = scan.next_chunk().await.context("scan the records")? {
                records += chunk.len();
                bytes += chunk.iter().map(|record| record.key.len() + record.value.len()).sum::<usize>();
            }
            ensure!(records == self.keys.len(), "a scan returned {records} of {} records", self.keys.len());
        }
        Ok(bytes as f64 / 1e6 / begun.elapsed().as_secs_f64())
    }
}
