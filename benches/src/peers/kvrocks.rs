//! Starts one Kvrocks node.

use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::settings::Settings;

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts an empty node that syncs every write. It is killed on drop.
pub async fn start(
    settings: &Settings,
    data: &Path,
    address: SocketAddr,
    environment: Vec<(&str, OsString)>,
) -> anyhow::Result<Child> {
    let Settings { programs, kvrocks_block, .. } = settings;
    let kvrocks_cache = settings.kvrocks_cache();
    // The load must not reach a server that already listens there.
    drop(std::net::TcpListener::bind(address).with_context(|| format!("reserve {address} for Kvrocks"))?);
    std::fs::create_dir_all(data).context("create the data directory of Kvrocks")?;
    let (configuration, log) = (data.join("kvrocks.conf"), data.join("output.log"));
    // By default it runs one script at a time, and keeps three hours of old WAL files, which would count as its storage.
    let text = format!(
        "bind {}\nport {}\ndir {}\nworkers 8\nrocksdb.block_cache_size {kvrocks_cache}\nrocksdb.write_options.sync yes\n\
         lua-strict-key-accessing yes\nrocksdb.wal_ttl_seconds 0\nrocksdb.wal_size_limit_mb 0\n\
         rocksdb.block_size {kvrocks_block}\n",
        address.ip(),
        address.port(),
        data.display()
    );
    std::fs::write(&configuration, text).context("write the configuration of Kvrocks")?;
    let output = File::create(&log).context("create the log of Kvrocks")?;
    let mut command = Command::new(programs.join("kvrocks"));
    command.envs(environment);
    command.arg("-c").arg(configuration).stdout(output.try_clone()?).stderr(output).kill_on_drop(true);
    let mut process = command.spawn().context("start kvrocks, which scripts/peer-programs installs")?;
    let begun = Instant::now();
    while TcpStream::connect(address).await.is_err() {
        if process.try_wait()?.is_some() || begun.elapsed() > START_TIMEOUT {
            bail!("Kvrocks did not start: {}", std::fs::read_to_string(&log).unwrap_or_default());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(process)
}

/// The size of the node's WAL files.
pub fn wal_bytes(data: &Path) -> anyhow::Result<u64> {
    let files = std::fs::read_dir(data.join("db")).context("list the files of Kvrocks")?.flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
    Ok(logs.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum())
}
