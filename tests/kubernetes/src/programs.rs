//! Where the programs of Kubernetes are.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// What a cluster runs, beside what Debian's packages put on the path.
const NEEDED: [&str; 7] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kubectl", "coredns"];
/// Of Debian's packages, for those who miss them.
const SYSTEM: [&str; 8] = ["etcd", "containerd", "runc", "ip", "nsenter", "losetup", "mkfs.ext4", "nft"];
/// Where Debian has the plugins that connect pods.
const NETWORK_PLUGINS: &str = "/usr/lib/cni";

/// The folder with the programs of Kubernetes.
#[derive(Debug, Clone)]
pub struct Programs {
    folder: PathBuf,
}

impl Programs {
    /// Finds them in a folder, which `scripts/cluster-programs` fills.
    ///
    /// # Errors
    /// Names all that are missing.
    pub fn find(folder: &Path) -> Result<Self> {
        let ours = NEEDED.iter().filter(|name| !folder.join(name).is_file());
        let paths: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
        let theirs = SYSTEM.iter().filter(|name| !paths.iter().any(|path| path.join(name).is_file()));
        let mut missing: Vec<&str> = ours.chain(theirs).copied().collect();
        if !Path::new(NETWORK_PLUGINS).join("bridge").is_file() {
            missing.push("the network plugins (containernetworking-plugins)");
        }
        if !missing.is_empty() {
            bail!("missing for a test cluster: {}; `make cluster-up` gets them", missing.join(", "));
        }
        Ok(Self { folder: folder.to_owned() })
    }

    /// Points `link` at their directory.
    pub(crate) fn link(&self, link: &Path) -> Result<()> {
        let folder = self.folder.canonicalize().with_context(|| format!("resolve {}", self.folder.display()))?;
        if link.is_symlink() {
            fs::remove_file(link).with_context(|| format!("remove {}", link.display()))?;
        }
        symlink(folder, link).with_context(|| format!("create {}", link.display()))
    }

    /// One of them.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The plugins that connect pods.
    pub fn network_plugins(&self) -> &'static str {
        NETWORK_PLUGINS
    }
}
