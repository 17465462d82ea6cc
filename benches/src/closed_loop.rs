//! A closed loop: each client sends its next request when the last one is answered.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use hdrhistogram::Histogram;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;

/// How many clients run, and for how long.
#[derive(Debug, Clone, Copy)]
pub struct ClosedLoop {
    pub clients: usize,
    pub length: Duration,
    pub seed: u64,
    /// The requests per second of all clients together. A client that falls behind catches up.
    pub rate: Option<NonZeroU32>,
}

/// The throughput and latency of the requests that succeeded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measured {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The number of other requests.
    pub failed: u64,
}

struct Tally {
    microseconds: Histogram<u64>,
    failed: u64,
    last_failure: Option<anyhow::Error>,
}

impl Tally {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { microseconds: Histogram::new(3).context("create a histogram")?, failed: 0, last_failure: None })
    }
}

impl ClosedLoop {
    /// Runs all clients to the end. Each has its own random stream, from which `request` draws.
    ///
    /// Failed requests are reported on standard error under the name of the `system`, and are not counted.
    pub async fn run<F, R>(self, system: &str, request: F) -> anyhow::Result<Measured>
    where
        F: Fn(&mut ChaCha8Rng) -> R + Send + Sync + 'static,
        R: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (request, begun) = (Arc::new(request), Instant::now());
        let interval = self.rate.map(|rate| Duration::from_secs(self.clients as u64) / rate.get());
        let mut clients = JoinSet::new();
        for client in 0..self.clients {
            let (request, mut tally) = (Arc::clone(&request), Tally::new()?);
            let mut random = ChaCha8Rng::seed_from_u64(self.seed);
            random.set_stream(client as u64);
            clients.spawn(async move {
                // The clients are staggered over one interval.
                let mut due = begun + interval.unwrap_or_default() * client as u32 / self.clients as u32;
                tokio::time::sleep_until(due.into()).await;
                let mut sent = Instant::now();
                while sent - begun < self.length {
                    let outcome = request(&mut random).await;
                    let answered = Instant::now();
                    match outcome {
                        Ok(()) => tally.microseconds += (answered - sent).as_micros() as u64,
                        Err(error) => (tally.failed, tally.last_failure) = (tally.failed + 1, Some(error)),
                    }
                    sent = match interval {
                        Some(interval) => {
                            due += interval;
                            tokio::time::sleep_until(due.into()).await;
                            Instant::now()
                        }
                        None => answered,
                    };
                }
                tally
            });
        }
        let mut total = Tally::new()?;
        while let Some(ended) = clients.join_next().await {
            let tally = ended.context("a client of the load stopped")?;
            total.microseconds += tally.microseconds;
            total.failed += tally.failed;
            total.last_failure = tally.last_failure.or(total.last_failure);
        }
        if total.microseconds.is_empty() {
            bail!("{system}: no request succeeded; the last failure: {:?}", total.last_failure);
        }
        if let Some(failure) = total.last_failure {
            eprintln!("{system}: {} requests failed and are not counted; the last: {failure:#}", total.failed);
        }
        let milliseconds = |quantile| total.microseconds.value_at_quantile(quantile) as f64 / 1e3;
        Ok(Measured {
            per_second: total.microseconds.len() as f64 / begun.elapsed().as_secs_f64(),
            p50_ms: milliseconds(0.5),
            p99_ms: milliseconds(0.99),
            failed: total.failed,
        })
    }
}
