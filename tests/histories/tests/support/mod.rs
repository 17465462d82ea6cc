//! A node with a clock and devices of its own, which faults act on.
#![allow(dead_code, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod run;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use thermocline_client::{Client, Durability, Endpoints, NodeEndpoint, Options};
use thermocline_faults::{ClockError, FakeClock, Fault, Signal};
use thermocline_harness::{CLUSTER_ID, Node, NodeDirectory, http_get};
use thermocline_power_loss::DeviceFaults;

/// The Redis port of a node in a cluster.
pub const REDIS_PORT: u16 = 7404;

/// The devices of a node, as folders of its own: its logs, its data.
pub const DEVICES: [&str; 2] = ["log", "data"];

/// A node on ports that stay its own over restarts.
pub struct FaultyNode {
    pub node: Node,
    pub folder: NodeDirectory,
    pub clock: FakeClock,
    devices: DeviceFaults,
}

impl FaultyNode {
    /// Starts a standalone node on three ports of this address, which no other test uses.
    pub fn start(host: &str) -> Self {
        Self::start_with(host, json!({}))
    }

    /// Starts a node of a cluster. It listens on `host` and connects from it. The others find it at `advertise`.
    pub fn start_member(number: usize, host: &str, advertise: &str, seeds: &[String]) -> Self {
        let member = json!({
            "node": format!("node-{number}"),
            "listen": {"peer": address(host, 7403)},
            "redis": {"listen": address(host, REDIS_PORT)},
            "shards": {"clusterId": CLUSTER_ID, "seeds": seeds, "advertise": advertise, "source": host},
        });
        Self::start_with(host, member)
    }

    fn start_with(host: &str, patch: Value) -> Self {
        let folder = NodeDirectory::default();
        let [log, data] = DEVICES.map(|device| folder.path().join(device));
        folder.configure(json!({
            "durability": "wal", "root": log.join("root"),
            "listen": {"kv": address(host, 7400), "admin": address(host, 7401), "http": address(host, 7402)},
            "tiers": [
                {"name": "hot", "rank": 0, "medium": "NVMe", "path": data.join("hot"), "size": "1Gi"},
                {"name": "cold", "rank": 10, "medium": "HDD", "path": data.join("cold"), "size": "2Gi"},
            ],
        }));
        folder.configure(patch);
        [&log, &data].into_iter().try_for_each(std::fs::create_dir).unwrap();
        let devices = DeviceFaults::new(&folder.path().join("control"), &[log, data]).unwrap();
        let clock = FakeClock::new(folder.path()).unwrap();
        Self { node: spawn(&folder, &clock, &devices), folder, clock, devices }
    }

    /// Kills it if it runs, and starts it again.
    pub fn restart(&mut self) {
        self.kill();
        self.node = spawn(&self.folder, &self.clock, &self.devices);
    }

    /// As a crash does. `HISTORY_FOLDER` keeps the log.
    pub fn kill(&mut self) {
        self.node.process.kill().unwrap();
        self.node.process.wait().unwrap();
        let (host, pid) = (self.node.ready.kv.ip(), self.node.ready.pid);
        FakeClock::clear_after(pid);
        if let Ok(folder) = std::env::var("HISTORY_FOLDER") {
            let _ = std::fs::create_dir_all(&folder);
            let _ = std::fs::write(Path::new(&folder).join(format!("{host}-{pid}.log")), self.node.log());
        }
    }

    /// Begins or ends a fault of this process.
    pub fn set(&mut self, fault: &Fault, active: bool) -> Result<(), ClockError> {
        match *fault {
            Fault::Kill { .. } if active => self.kill(),
            Fault::Kill { .. } => self.restart(),
            Fault::Pause { .. } => self.node.signal(if active { Signal::STOP } else { Signal::CONT }),
            Fault::Clock { seconds, .. } => self.clock.jump(if active { seconds } else { 0 })?,
            Fault::Slow { device, bytes, .. } => self.throttle(device, active.then_some(bytes)),
            _ => panic!("{fault} is not handled here"),
        }
        Ok(())
    }

    /// Lets one of its devices have no space, or have it again.
    pub fn fill_up(&self, device: usize, full: bool) {
        self.devices.fill_up(&self.folder.path().join(DEVICES[device]), full).unwrap();
    }

    fn throttle(&self, device: usize, bytes_per_second: Option<u64>) {
        self.devices.throttle(&self.folder.path().join(DEVICES[device]), bytes_per_second).unwrap();
    }

    /// Why it should be started again, as whoever watches over it would find: it has ended, or says that it does not serve.
    pub fn is_out(&mut self) -> Option<String> {
        let ended = self.node.process.try_wait().unwrap().map(|status| format!("it ended with {status}"));
        ended.or_else(|| self.readiness().filter(|said| said.contains("not_serving")))
    }

    /// The body of its readiness probe, if it responds.
    pub fn readiness(&self) -> Option<String> {
        Some(http_get(self.node.ready.http, "/readyz").ok()?.1)
    }
}

impl Drop for FaultyNode {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(folder: &NodeDirectory, clock: &FakeClock, devices: &DeviceFaults) -> Node {
    let mut command = Node::command();
    command.args(std::env::var("HISTORY_LOG").map(|filter| format!("--log={filter}")));
    clock.arrange(&mut command);
    Node::spawn(devices.command(&mut command), folder.path()).unwrap()
}

pub fn address(host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(host.parse().unwrap(), port)
}

/// Clients with connections of their own, to one node at these addresses. Calls end soon, so that faults meet many of them.
pub async fn clients(count: usize, kv: SocketAddr, admin: SocketAddr) -> Vec<Client> {
    let node = NodeEndpoint { name: "node-a".to_owned(), kv: kv.to_string(), admin: admin.to_string(), http: None };
    let endpoints = Endpoints::new(None, vec![node]).unwrap();
    let mut clients = Vec::new();
    for _ in 0..count {
        let options = Options { timeout: Duration::from_secs(2), durability: Durability::Wal, ..Options::default() };
        clients.push(Client::connect(endpoints.clone(), options).await.unwrap());
    }
    clients
}

/// An address of the loopback that no other test of this machine has, by this process's id and a number of the test's.
pub fn host(number: u8) -> String {
    let pid = std::process::id();
    format!("127.{}.{}.{number}", 192 + pid % 60, (pid / 60) % 250)
}
