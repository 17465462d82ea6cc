//! One Kvrocks node as a process, driven by valkey-benchmark.

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::valkey::Benchmark;
use super::{RECORDS, VALUE_BYTES};
use crate::closed_loop::{ClosedLoop, Measured};

/// Not the default port, which somebody may use.
const PORT: u16 = 26_666;
const LOAD_BATCH: u64 = 100;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The process, which is killed on drop.
pub struct Kvrocks {
    _process: Child,
    pub benchmark: Benchmark,
}

impl Kvrocks {
    /// Starts a node that syncs every write, and loads the records. `programs` has kvrocks and valkey-benchmark.
    pub async fn start(programs: &Path, directory: &Path) -> anyhow::Result<Self> {
        let node = Self::launch(programs, directory, "rocksdb.write_options.sync yes\n", &[]).await?;
        // A transaction is synced once.
        let batch = format!("MULTI ; {LOAD_BATCH} SET key:__rand_int__ __data__ ; EXEC");
        let commands = RECORDS / LOAD_BATCH * (LOAD_BATCH + 2);
        node.benchmark
            .run(&format!("-r {RECORDS} -d {VALUE_BYTES} -c 1 --sequential -n {commands} -- {batch}"))
            .await?;
        Ok(node)
    }

    /// Starts an empty node with further lines of configuration.
    pub async fn launch(
        programs: &Path,
        directory: &Path,
        settings: &str,
        environment: &[(&str, OsString)],
    ) -> anyhow::Result<Self> {
        let data = directory.join("kvrocks");
        std::fs::create_dir_all(&data).context("create the data directory of Kvrocks")?;
        let (configuration, log) = (data.join("kvrocks.conf"), data.join("output.log"));
        let workers = std::thread::available_parallelism().context("count the CPUs")?;
        let settings = format!("bind 127.0.0.1\nport {PORT}\nworkers {workers}\ndir {}\n{settings}", data.display());
        std::fs::write(&configuration, settings).context("write the configuration of Kvrocks")?;
        let output = File::create(&log).context("create the log of Kvrocks")?;
        let mut command = Command::new(programs.join("kvrocks"));
        command.envs(environment.iter().cloned());
        command.arg("-c").arg(configuration).stdout(output.try_clone()?).stderr(output).kill_on_drop(true);
        let mut process = command.spawn().context("start kvrocks, which scripts/peer-programs installs")?;
        let begun = Instant::now();
        while TcpStream::connect(("127.0.0.1", PORT)).await.is_err() {
            if process.try_wait()?.is_some() || begun.elapsed() > START_TIMEOUT {
                bail!("Kvrocks did not start: {}", std::fs::read_to_string(&log).unwrap_or_default());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(Self { _process: process, benchmark: Benchmark::new(programs, ([127, 0, 0, 1], PORT).into()) })
    }

    /// Runs one test of valkey-benchmark, such as `get`, on uniformly drawn keys. Each client has its own connection.
    pub async fn measure(&self, test: &str, load: ClosedLoop) -> anyhow::Result<Measured> {
        let (clients, seconds) = (load.clients, load.length.as_secs());
        self.benchmark.run(&format!("-t {test} -r {RECORDS} -d {VALUE_BYTES} -c {clients} --duration {seconds}")).await
    }
}
