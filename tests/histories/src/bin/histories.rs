//! Records a history against a running cluster, and judges histories.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use clap::{Parser, Subcommand};
use thermocline_client::{Client, Credentials, Durability, Endpoints, Options};
use thermocline_histories::{Checker, Counts, History, Keys, Minimums, Part, Plan, Verdict, record_until};
use tokio::time::Instant;

/// Records and judges histories of concurrent clients.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "parsed once")]
enum What {
    /// Runs clients against a cluster and writes down what they saw; judges it too.
    Record {
        /// The cluster's routing file (`endpoints.yaml` in the state folder of a local fleet).
        #[arg(long, required_unless_present = "nodes")]
        endpoints: Option<PathBuf>,
        /// The cluster's nodes instead, as `host:kvport:adminport,...`.
        #[arg(long, conflicts_with = "endpoints")]
        nodes: Option<String>,
        /// Use TLS, and trust the CA certificates in this PEM file.
        #[arg(long)]
        ca_file: Option<PathBuf>,
        /// The name to expect in the nodes' certificates.
        #[arg(long, requires = "ca_file")]
        tls_server_name: Option<String>,
        /// Where the history goes.
        #[arg(long, default_value = "history.jsonl")]
        out: PathBuf,
        /// Clients at once.
        #[arg(long, default_value_t = 8)]
        clients: u32,
        /// Seconds they call.
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// Milliseconds between two calls of a client, at most.
        #[arg(long, default_value_t = 8)]
        pause: u64,
        /// Repeats the calls.
        #[arg(long, default_value_t = 42)]
        seed: u64,
        /// Prefixes of the keys; a new word for each run is put behind them.
        #[arg(long, value_delimiter = ',', default_value = "a,k,z")]
        prefixes: Vec<String>,
        /// What makes the keys those of this run alone.
        #[arg(long)]
        run: String,
        /// The fewest operations with an answer that make the run count.
        #[arg(long, default_value_t = 1000)]
        minimum: u64,
        /// Leaves the judging to another machine: the calls go on until `fetch` comes to this port of the loopback address, and this
        /// program until it is ended.
        #[arg(long)]
        port: Option<u16>,
        /// Counts times from this second since 1970. Recordings of one run under one clock are then judged as one, their lines put together.
        #[arg(long)]
        since: Option<u64>,
        /// The number of the first client: those of recordings that are judged as one must differ.
        #[arg(long, default_value_t = 0)]
        first_client: u32,
    },
    /// Ends the calls of a recording on this machine and prints its history, then a line that ends it. Can be repeated.
    Fetch {
        /// Its `--port`.
        port: u16,
    },
    /// Judges a history.
    Check {
        /// The file.
        history: PathBuf,
        /// Seconds it may take.
        #[arg(long, default_value_t = 120)]
        timeout: u64,
    },
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    match Arguments::parse().what {
        What::Check { history, timeout } => judge(&history, Duration::from_secs(timeout)),
        What::Fetch { port } => fetch(port),
        What::Record {
            endpoints,
            nodes,
            ca_file,
            tls_server_name,
            out,
            clients,
            seconds,
            pause,
            seed,
            prefixes,
            run,
            minimum,
            port,
            since,
            first_client,
        } => {
            let handover = port.map(Handover::open).transpose()?;
            let stop = handover.as_ref().map(|handover| Arc::clone(&handover.is_asked)).unwrap_or_default();
            let endpoints = match endpoints {
                Some(file) => Endpoints::read(&file)?,
                None => Endpoints::parse_list(&nodes.unwrap_or_default())?,
            };
            let mut credentials = Credentials::default();
            if let Some(file) = ca_file {
                credentials = credentials.with_ca_file(file);
            }
            if let Some(name) = tls_server_name {
                credentials = credentials.with_server_name(name);
            }
            let mut stores: Vec<Client> = Vec::new();
            for number in 0..clients {
                // Every second worker shares the first client, so that histories include batched reads and writes.
                if let Some(shared) = stores.first().filter(|_| number % 2 == 0) {
                    stores.push(shared.clone());
                    continue;
                }
                let options =
                    Options { timeout: Duration::from_secs(2), durability: Durability::Wal, ..Options::default() };
                stores.push(Client::connect_with(endpoints.clone(), options, &credentials).await?);
            }
            let prefixes = prefixes.into_iter().map(|prefix| format!("{prefix}/history/{run}/")).collect();
            let plan = Plan {
                seed,
                length: Duration::from_secs(seconds),
                keys: Keys { prefixes, each: 3, lifetime: Duration::from_secs(5) },
                pause: Duration::from_millis(pause),
                patience: Duration::from_secs(60),
            };
            let start = since.map_or_else(|| Ok(Instant::now()), instant_of)?;
            let history = record_until(stores, &plan, Part { start, first_client }, stop).await?;
            let operations = |count| Counts::of([("operations", count)]);
            Minimums(operations(minimum)).check(&operations(history.completed() as u64))?;
            if let Some(handover) = handover {
                return handover.serve(&history);
            }
            history.write(&out)?;
            println!("{} operations, {} without an answer, in {}", history.completed(), history.open(), out.display());
            judge(&out, Duration::from_secs(120))
        }
    }
}

/// A past second since 1970 on the clock that calls are timed by, exact to far less than a call takes.
#[allow(clippy::disallowed_methods, reason = "the edge: processes have nothing else in common to count from")]
fn instant_of(second: u64) -> anyhow::Result<Instant> {
    loop {
        let (before, now) = (Instant::now(), SystemTime::now());
        // Else this thread was interrupted between the two clocks.
        if before.elapsed() < Duration::from_micros(10) {
            let ago = now.duration_since(SystemTime::UNIX_EPOCH + Duration::from_secs(second)).ok();
            return ago.and_then(|ago| before.checked_sub(ago)).context("--since must be a short while ago");
        }
    }
}

/// Where a history is fetched. A container's log will not do: containerd 1.6 drops the last of it when the container ends, and the kubelet
/// the first once it is long.
struct Handover {
    /// Set once somebody has connected.
    is_asked: Arc<AtomicBool>,
    readers: Receiver<TcpStream>,
}

impl Handover {
    fn open(port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).context("listen for who fetches the history")?;
        let (is_asked, (waiting, readers)) = (Arc::<AtomicBool>::default(), sync_channel(0));
        let asked = Arc::clone(&is_asked);
        std::thread::spawn(move || {
            listener.incoming().flatten().try_for_each(|reader| {
                asked.store(true, Ordering::Relaxed);
                waiting.send(reader)
            })
        });
        Ok(Self { is_asked, readers })
    }

    /// Gives the history to each who connects, for ever.
    fn serve(self, history: &History) -> anyhow::Result<()> {
        ensure!(
            self.is_asked.load(Ordering::Relaxed),
            "the calls ended before what they were to record: give more --seconds"
        );
        for mut reader in self.readers {
            if let Err(error) = history.tell(&reader).and_then(|()| writeln!(reader, "{}", History::END)) {
                eprintln!("a reader did not get the whole history: {error}");
            }
        }
        Ok(())
    }
}

fn fetch(port: u16) -> anyhow::Result<()> {
    let mut recording = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("reach the recording")?;
    std::io::copy(&mut recording, &mut std::io::stdout().lock()).map(drop).context("pass the history on")
}

fn judge(history: &std::path::Path, timeout: Duration) -> anyhow::Result<()> {
    let folder = std::env::current_exe()?.parent().context("this program lies in no folder")?.to_owned();
    match Checker::build(&folder)?.within(timeout).judge(history)? {
        Verdict::Linearizable { said } => println!("{said}"),
        Verdict::Violation { said, .. } => bail!("{said}"),
    }
    Ok(())
}
