//! The directory and the addresses of a cluster.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// Sites of this process.
static SITES: AtomicU8 = AtomicU8::new(0);

/// Where a cluster keeps its files and listens.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Site {
    /// Holds `manifests.yaml` and the state directory `state`.
    pub directory: PathBuf,
    /// The address of the first node. The others follow.
    pub address: Ipv4Addr,
    /// The ports `kv`, `admin`, `http` and `peer` of every node.
    pub ports: [u16; 4],
}

impl Site {
    /// A site in `directory`, with free ports on loopback addresses that derive from the process id.
    ///
    /// # Errors
    /// No port is free.
    pub fn free(directory: &Path) -> Result<Self> {
        let (pid, number) = (std::process::id(), SITES.fetch_add(1, Ordering::Relaxed) % 30);
        let address = Ipv4Addr::new(127, u8::try_from(1 + pid % 63)?, u8::try_from(pid / 63 % 250)?, 1 + 8 * number);
        let mut ports = [0; 4];
        // All stay bound until the end, so that the ports differ.
        let mut listeners = Vec::new();
        for port in &mut ports {
            let listener = TcpListener::bind((address, 0)).context("cannot find a free port")?;
            *port = listener.local_addr()?.port();
            listeners.push(listener);
        }
        Ok(Self { directory: directory.canonicalize()?, address, ports })
    }

    /// The state directory.
    #[must_use]
    pub fn state(&self) -> PathBuf {
        self.directory.join("state")
    }

    /// The directory of a node.
    #[must_use]
    pub fn node(&self, name: &str) -> PathBuf {
        self.state().join("nodes").join(name)
    }

    /// The file from which the cluster starts.
    #[must_use]
    pub fn manifests(&self) -> PathBuf {
        self.directory.join("manifests.yaml")
    }

    /// The address of the node with this index.
    #[must_use]
    pub fn address_of(&self, index: u32) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.address) + index)
    }
}
