//! A MinIO server on loopback with one bucket, behind a proxy that adds latency or outages.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use thermocline_security::authority::Authority;

use crate::programs::installed_by;
use crate::{Process, Site, Spec, http_get, secret, until};

/// A running server. It can outlive a cluster, and dropping it stops it.
#[derive(Debug)]
pub struct S3 {
    _server: Process,
    address: SocketAddr,
    proxy: Arc<Proxy>,
    directory: TempDir,
}

impl S3 {
    /// A repository. Any other path in the bucket `backups` works too.
    pub const URL: &'static str = "s3://backups/test";
    /// The access key id.
    pub const KEY_ID: &'static str = "test-access-key";
    /// The secret access key.
    pub const SECRET_KEY: &'static str = "test-secret-key";

    /// Starts a server, and waits until it serves.
    pub fn start() -> Result<Self> {
        Self::launch(false)
    }

    /// Starts an HTTPS server with a CA of its own, and waits until it listens.
    pub fn start_https() -> Result<Self> {
        Self::launch(true)
    }

    fn launch(https: bool) -> Result<Self> {
        let mut command = Command::new(installed_by("s3-server")?);
        let directory = tempfile::Builder::new().prefix("thermocline-s3-").tempdir()?;
        std::fs::create_dir_all(directory.path().join("data/backups"))?;
        let site = Site::free(directory.path())?;
        let target = SocketAddr::from((site.address, site.ports[0]));
        let listener = TcpListener::bind((site.address, site.ports[1]))?;
        if https {
            let (now, names) = (std::time::UNIX_EPOCH.elapsed()?, [site.address.to_string()]);
            let issued = Authority::generate(now)?.issue(&names, now, Duration::from_hours(24))?;
            for (file, content) in [("public.crt", issued.chain), ("private.key", issued.key), ("ca.crt", issued.ca)] {
                std::fs::write(directory.path().join(file), content)?;
            }
        }
        command.args(["server", "--quiet", "--certs-dir", ".", "--address", &target.to_string(), "data"]);
        command.env_clear().env("HOME", directory.path()).current_dir(&directory).stdout(Stdio::null());
        command.envs([("MINIO_ROOT_USER", Self::KEY_ID), ("MINIO_ROOT_PASSWORD", Self::SECRET_KEY)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        let (address, proxy) = (listener.local_addr()?, Arc::<Proxy>::default());
        let s3 = Self { _server: Process::spawn(&mut command)?, address, proxy: Arc::clone(&proxy), directory };
        thread::spawn(move || proxy.serve(&listener, target));
        until("MinIO serves", || if https { Ok(TcpStream::connect(target).map(drop)?) } else { check_health(target) })?;
        Ok(s3)
    }

    /// The proxy's URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("{}://{}", if self.ca_file().is_some() { "https" } else { "http" }, self.address)
    }

    /// The CA certificate of an HTTPS server.
    #[must_use]
    pub fn ca_file(&self) -> Option<PathBuf> {
        Some(self.directory.path().join("ca.crt")).filter(|file| file.exists())
    }

    /// The variables that point `thermoctl` at this server.
    #[must_use]
    pub fn environment(&self) -> [(&'static str, String); 3] {
        [
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_ACCESS_KEY_ID", Self::KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", Self::SECRET_KEY.to_owned()),
        ]
    }

    /// Gives a cluster's `thermoctl` the [`environment`](Self::environment).
    pub fn configure(&self, spec: Spec) -> Spec {
        self.environment().iter().fold(spec, |spec, (name, value)| spec.env(name, value))
    }

    /// The `destination` of a Backup or BackupSchedule. It needs the [`secret`](Self::secret).
    #[must_use]
    pub fn destination(&self) -> Value {
        json!({"url": Self::URL, "endpoint": self.endpoint(), "credentialsSecretRef": {"name": "s3"}})
    }

    /// The manifest of the Secret `s3`.
    #[must_use]
    pub fn secret(&self) -> String {
        let mut data = json!({"AWS_ACCESS_KEY_ID": Self::KEY_ID, "AWS_SECRET_ACCESS_KEY": Self::SECRET_KEY});
        if let Some(Ok(ca)) = self.ca_file().map(std::fs::read_to_string) {
            data["ca.crt"] = ca.into();
        }
        secret("s3", &data)
    }

    /// Delays each request once, whatever its size.
    pub fn set_latency(&self, latency: Duration) {
        self.proxy.latency_ms.store(latency.as_millis().try_into().unwrap_or(u64::MAX), SeqCst);
    }

    /// During an outage, a connection is closed as soon as it carries anything.
    pub fn set_outage(&self, is_down: bool) {
        self.proxy.is_down.store(is_down, SeqCst);
    }

    /// Lets `passing` further requests for a repository's `objects/` pass, and holds the others until it is called with `None`.
    pub fn stall_objects_after(&self, passing: Option<i64>) {
        self.proxy.passing.store(passing.unwrap_or(0), SeqCst);
        self.proxy.stalls.store(passing.is_some(), SeqCst);
    }

    /// Whether a request is being held.
    #[must_use]
    pub fn has_stalled(&self) -> bool {
        self.proxy.passing.load(SeqCst) < 0
    }

    /// The number of requests that have passed.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.proxy.requests.load(SeqCst)
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.proxy.has_stopped.store(true, SeqCst);
        // Wakes the listener.
        drop(TcpStream::connect(self.address));
    }
}

fn check_health(server: SocketAddr) -> Result<()> {
    let (status, body) = http_get(server, "/minio/health/cluster")?;
    ensure!(status == 200, "{status}: {body}");
    Ok(())
}

/// Unlike the delay of a [`Link`](thermocline_faults::Link), its latency does not limit a connection's bandwidth.
#[derive(Debug, Default)]
struct Proxy {
    latency_ms: AtomicU64,
    requests: AtomicU64,
    stalls: AtomicBool,
    passing: AtomicI64,
    is_down: AtomicBool,
    has_stopped: AtomicBool,
}

impl Proxy {
    fn serve(self: Arc<Self>, listener: &TcpListener, target: SocketAddr) {
        for client in listener.incoming().take_while(|_| !self.has_stopped.load(SeqCst)).flatten() {
            let proxy = Arc::clone(&self);
            thread::spawn(move || proxy.connect(&client, target));
        }
    }

    fn connect(&self, client: &TcpStream, target: SocketAddr) -> io::Result<()> {
        let (server, has_responded) = (TcpStream::connect(target)?, AtomicBool::new(true));
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        thread::scope(|scope| {
            scope.spawn(|| self.copy(&server, client, |_| has_responded.store(true, SeqCst)));
            // In HTTP/1.1, the first bytes after a response start a request.
            self.copy(client, &server, |bytes| {
                if has_responded.swap(false, SeqCst) {
                    self.stall(bytes);
                    self.requests.fetch_add(1, SeqCst);
                    thread::sleep(Duration::from_millis(self.latency_ms.load(SeqCst)));
                }
            });
        });
        Ok(())
    }

    fn stall(&self, request: &[u8]) {
        let stalls = || self.stalls.load(SeqCst) && !self.has_stopped.load(SeqCst);
        let path = request.split(|byte| b" ?".contains(byte)).nth(1).unwrap_or_default();
        if stalls() && String::from_utf8_lossy(path).contains("/objects/") && self.passing.fetch_sub(1, SeqCst) <= 0 {
            while stalls() {
                thread::sleep(Duration::from_millis(20));
            }
        }
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, before_write: impl Fn(&[u8])) {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && !self.is_down.load(SeqCst)
        {
            before_write(&buffer[..count]);
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    }
}
