//! The load generator, which drives both systems and checks every reply.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use hdrhistogram::Histogram;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_client::{Client, Options};
use thermocline_proto::v1::BatchGetRequest;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::chain::Block;
use super::pacer::Pacer;
use super::resp::{Exchange, Failures};
use super::system::System;
use super::workload::{Command, Draws, Keys, Load, STRING, Values, key};

/// So large that the values of one block do not overlap, which would make them compressible.
const VALUE_POOL_BYTES: usize = 64 << 20;
const INPUT_BYTES: usize = 128 << 10;
/// The time for the last replies of a load.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a load. An operation is one command of a pipeline, one key of a batch, one transaction, or one block.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub operations: f64,
    /// Operations per second, in the round trips without a failure.
    pub rate: f64,
    /// Of a round trip.
    pub p99_ms: f64,
    /// The servers' CPU time per operation.
    pub cpu_micros: f64,
    /// Random reads of the slow device per operation.
    pub slow_reads: f64,
}

pub struct Generator {
    pub values: Values,
    /// The record of each read of a trace.
    pub trace: Arc<[u64]>,
    seed: u64,
    /// Each client of each load has its own random stream, and connects to the next node.
    next_client: Cell<usize>,
    failures: RefCell<Failures>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self {
            values: Values::new(VALUE_POOL_BYTES, seed),
            trace: Arc::default(),
            seed,
            next_client: Cell::new(0),
            failures: RefCell::default(),
        }
    }

    /// Fails if any load so far got an error or a wrong reply.
    pub fn check_replies(&self) -> anyhow::Result<()> {
        let failures = self.failures.borrow();
        let Some(first) = &failures.first else { return Ok(()) };
        bail!("{} replies were errors or wrong; the first: {first}", failures.count)
    }

    /// Sends requests for `length`, or until the keys run out, and waits for their replies.
    pub async fn run(&self, system: &System, load: Load, length: Duration) -> anyhow::Result<Sample> {
        let spawn = |clients: Vec<Worker>, start: Instant| -> JoinSet<anyhow::Result<Tally>> {
            let pacer = load.interval.map(|interval| Pacer::start(start, interval));
            clients.into_iter().map(|client| client.run(load, start + length, pacer.clone())).collect()
        };
        let sample = self.measure(system, load, length + DRAIN_TIMEOUT, spawn).await;
        sample.with_context(|| format!("run {load:?} on {}", system.name))
    }

    /// Sends each block as one `MGET` and one `MSET`, from one client.
    pub async fn replay(&self, system: &System, blocks: &[Block]) -> anyhow::Result<Sample> {
        let spawn = |clients: Vec<Worker>, _: Instant| -> JoinSet<anyhow::Result<Tally>> {
            clients.into_iter().map(|client| client.replay(blocks.to_vec())).collect()
        };
        // The blocks have the keys, so the client draws none.
        let load = Load::new(Command::MGet, Keys::Each(0)).clients(1);
        let sample = self.measure(system, load, DRAIN_TIMEOUT + BLOCK_TIMEOUT * blocks.len() as u32, spawn).await;
        sample.with_context(|| format!("replay {} blocks on {}", blocks.len(), system.name))
    }

    /// Connects the clients of a load, and measures the tasks that `spawn` makes of them.
    async fn measure(
        &self,
        system: &System,
        load: Load,
        timeout: Duration,
        spawn: impl FnOnce(Vec<Worker>, Instant) -> JoinSet<anyhow::Result<Tally>>,
    ) -> anyhow::Result<Sample> {
        let (first, cursor) = (self.next_client.replace(self.next_client.get() + load.clients), Arc::default());
        let mut clients = Vec::new();
        for client in first..first + load.clients {
            let mut random = ChaCha8Rng::seed_from_u64(self.seed);
            random.set_stream(client as u64);
            clients.push(Worker {
                connection: Connection::open(system, load.command, client).await?,
                draws: Draws {
                    keys: load.keys,
                    records: system.records,
                    random,
                    cursor: Arc::clone(&cursor),
                    trace: Arc::clone(&self.trace),
                },
                values: self.values.clone(),
                tally: Tally::new()?,
            });
        }
        let (cpu, slow_reads, start) = (system.cpu_time()?, system.slow_reads()?, Instant::now());
        let tallies =
            tokio::time::timeout(timeout, spawn(clients, start).join_all()).await.context("wait for replies")?;
        let (elapsed, mut total) = (start.elapsed(), Tally::new()?);
        for tally in tallies {
            let tally = tally?;
            total.operations += tally.operations;
            total.microseconds += tally.microseconds;
            total.failures.merge(tally.failures);
        }
        if let Some(first) = &total.failures.first {
            eprintln!("{}: {} failures in {load:?}; the first: {first}", system.name, total.failures.count);
        }
        self.failures.borrow_mut().merge(total.failures);
        let operations = total.operations as f64;
        Ok(Sample {
            operations,
            rate: operations / elapsed.as_secs_f64(),
            p99_ms: total.microseconds.value_at_quantile(0.99) as f64 / 1e3,
            cpu_micros: (system.cpu_time()? - cpu).as_micros() as f64 / operations,
            slow_reads: (system.slow_reads()? - slow_reads) as f64 / operations,
        })
    }
}

struct Tally {
    operations: usize,
    microseconds: Histogram<u64>,
    failures: Failures,
}

impl Tally {
    fn new() -> anyhow::Result<Self> {
        let microseconds = Histogram::new(2).context("create a histogram")?;
        Ok(Self { operations: 0, microseconds, failures: Failures::default() })
    }
}

enum Connection {
    Redis { stream: TcpStream, exchange: Exchange, input: Vec<u8> },
    Library(Client),
    Generated(KvClient<Channel>),
}

impl Connection {
    async fn open(system: &System, command: Command, client: usize) -> anyhow::Result<Self> {
        let node = client % system.redis.len();
        Ok(match command {
            Command::GrpcGet => {
                let client = system.nodes()?.fleet.client_with(Options::default()).await?;
                // Loads the routes and connects to the leaders before the measurement.
                client.batch_get(&(0..64).map(grpc_key).collect::<Vec<_>>()).await?;
                Self::Library(client)
            }
            Command::GrpcBatchGet => {
                Self::Generated(KvClient::connect(format!("http://{}", system.nodes()?.kv[node])).await?)
            }
            _ => {
                let stream = TcpStream::connect(system.redis[node]).await.context("connect to the Redis port")?;
                stream.set_nodelay(true)?;
                Self::Redis { stream, exchange: Exchange::default(), input: Vec::with_capacity(INPUT_BYTES) }
            }
        })
    }
}

fn grpc_key(record: u64) -> Bytes {
    Bytes::copy_from_slice(&key(STRING, record))
}

/// One client of a load.
struct Worker {
    connection: Connection,
    draws: Draws,
    values: Values,
    tally: Tally,
}

impl Worker {
    async fn run(mut self, load: Load, end: Instant, pacer: Option<Arc<Pacer>>) -> anyhow::Result<Tally> {
        let (mut records, mut sent) = (Vec::new(), Instant::now());
        while sent < end {
            if let Some(pacer) = &pacer {
                sent = pacer.next_due().await?;
            }
            records.clear();
            records.extend(self.draws.by_ref().take(load.depth));
            if records.is_empty() {
                break;
            }
            let failures = self.tally.failures.count;
            self.round_trip(load.command, &records).await?;
            if self.tally.failures.count == failures {
                self.tally.operations += records.len();
            }
            let answered = Instant::now();
            self.tally.microseconds += (answered - sent).as_micros() as u64;
            sent = answered;
        }
        Ok(self.tally)
    }

    async fn replay(mut self, blocks: Vec<Block>) -> anyhow::Result<Tally> {
        for block in blocks {
            let (failures, sent) = (self.tally.failures.count, Instant::now());
            self.round_trip(Command::MGet, &block.reads).await?;
            self.round_trip(Command::MSet, &block.writes).await?;
            self.tally.operations += usize::from(self.tally.failures.count == failures);
            self.tally.microseconds += sent.elapsed().as_micros() as u64;
        }
        Ok(self.tally)
    }

    /// Counts wrong replies. It fails only if the connection is unusable.
    async fn round_trip(&mut self, command: Command, records: &[u64]) -> anyhow::Result<()> {
        let (values, failures) = (&self.values, &mut self.tally.failures);
        let is_right = match &mut self.connection {
            Connection::Redis { stream, exchange, input } => {
                stream.write_all(exchange.begin(command, records, values, &mut self.draws.random)).await?;
                while !exchange.is_complete() {
                    ensure!(stream.read_buf(input).await? > 0, "the server closed the connection");
                    let checked = exchange.check(input, values, failures)?;
                    input.drain(..checked);
                }
                return Ok(());
            }
            Connection::Library(client) => {
                let &[record] = records else { bail!("a gRPC Get has one key") };
                let found = client.get(grpc_key(record)).await.map_err(anyhow::Error::from);
                found.map(|found| found.is_some_and(|found| found.value == values.of(record)))
            }
            Connection::Generated(kv) => {
                let keys = records.iter().copied().map(grpc_key).collect();
                let response = kv.batch_get(BatchGetRequest { keys, ..BatchGetRequest::default() }).await;
                response.map_err(anyhow::Error::from).map(|response| {
                    let found = response.get_ref().results.iter().filter_map(|result| result.record.as_ref());
                    found.map(|found| &found.value[..]).eq(records.iter().map(|record| values.of(*record)))
                })
            }
        };
        match is_right {
            Ok(true) => {}
            Ok(false) => failures.record(|| format!("a missing or wrong value among the records {records:?}")),
            Err(error) => failures.record(|| format!("{error:#}")),
        }
        Ok(())
    }
}
