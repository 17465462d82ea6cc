//! A node: a network namespace, a folder, disks, and containerd, the kubelet and kube-proxy.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use serde_json::json;

use crate::command::run;
use crate::network;
use crate::plan::{NodePlan, Plan};
use crate::process::{Process, send, stat};
use crate::programs::Programs;

/// What a pod's sandbox runs.
pub const PAUSE: &str = "thermocline.test/pause:1";
const PARTS: [&str; 3] = ["containerd", "kubelet", "kube-proxy"];
const PATIENCE: Duration = Duration::from_secs(60);

/// One of the cluster's nodes.
#[derive(Debug, Clone)]
pub struct Node {
    plan: Plan,
    node: NodePlan,
}

impl Node {
    /// By its number, from 1 on.
    pub fn new(plan: &Plan, number: u8) -> Self {
        Self { plan: plan.clone(), node: plan.node(number) }
    }

    /// Writes what its parts are told. The folder of the node is there.
    pub(crate) fn configure(&self, programs: &Programs) -> Result<()> {
        let root = self.node.root().display();
        for folder in ["run", "network", "pod-logs", "volume-plugins"] {
            fs::create_dir_all(self.node.root().join(folder))?;
        }
        fs::write(self.path("containerd.toml"), self.containerd(programs))?;
        fs::write(self.path("network/10-pods.conflist"), self.pod_network().to_string())?;
        fs::write(self.path("resolv.conf"), "")?;
        let kubelet = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "address": self.node.address(), "clusterDomain": "cluster.local", "clusterDNS": [self.plan.family.dns_service()],
            "authentication": {"anonymous": {"enabled": false}, "x509": {"clientCAFile": self.plan.certificates().join("ca.crt")}},
            "authorization": {"mode": "AlwaysAllow"},
            "containerRuntimeEndpoint": format!("unix://{}", self.node.containerd().display()),
            "podLogsDir": format!("{root}/pod-logs"), "volumePluginDir": format!("{root}/volume-plugins"),
            "resolvConf": format!("{root}/resolv.conf"),
            // Several kubelets share the groups of one machine.
            "cgroupDriver": "cgroupfs", "cgroupsPerQOS": false, "enforceNodeAllocatable": [],
            // Kubelet 1.34 can try to resize a force-deleted pod, and then panics because the pod has no cgroup.
            "featureGates": {"InPlacePodVerticalScaling": false},
            "failCgroupV1": false, "failSwapOn": false, "oomScoreAdj": 0,
            // The machine's disk is everybody's: a test that fills it is not helped by evictions.
            "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%", "memory.available": "50Mi"},
            "imageGCHighThresholdPercent": 100,
            // Tests read whole histories from logs.
            "containerLogMaxSize": "200Mi",
        });
        fs::write(self.path("kubelet.json"), kubelet.to_string())?;
        let proxy = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration", "mode": "nftables",
            // Before 1.31 it is off by default.
            "featureGates": {"NFTablesProxyMode": true},
            "clientConnection": {"kubeconfig": self.plan.certificates().join("kube-proxy.conf")},
            "clusterCIDR": self.plan.family.pods(), "hostnameOverride": self.node.name(), "conntrack": {"maxPerCore": 0},
            "healthzBindAddress": "127.0.0.1:10256", "metricsBindAddress": "127.0.0.1:10249",
        });
        fs::write(self.path("kube-proxy.json"), proxy.to_string()).context("write what kube-proxy is told")
    }

    /// Starts what does not run. containerd is told its images by who starts it.
    pub fn start(&self, programs: &Programs) -> Result<()> {
        for part in PARTS {
            let (program, arguments) = self.command(programs, part);
            self.process(part).start(Some(&self.node.space()), &program, &arguments)?;
            if part == "containerd" {
                self.wait_for_containerd()?;
            }
        }
        Ok(())
    }

    /// Ends its kubelet and containerd, and leaves its containers running: as a node looks that cannot be reached.
    pub fn abandon(&self) -> Result<()> {
        PARTS.iter().rev().try_for_each(|part| self.process(part).kill())
    }

    /// Ends everything on it at once, as a power loss does. Its disks stay.
    pub fn kill(&self) -> Result<()> {
        self.abandon()?;
        self.process("kube-router").kill()?;
        // The shims are known by the socket of their containerd; each is the parent of a container's first process.
        let shims = self.shims()?;
        let all = processes()?;
        let containers = all.iter().filter(|id| stat(**id).is_some_and(|(_, parent, _)| shims.contains(&parent)));
        containers.chain(&shims).try_for_each(|id| send(*id, Signal::KILL))
    }

    /// Ends one of its containers by SIGKILL; `id` is as the pod's status has it.
    pub fn kill_container(&self, id: &str) -> Result<()> {
        let (socket, id) = (self.node.containerd().display().to_string(), id.trim_start_matches("containerd://"));
        run("ctr", ["-a", &socket, "-n", "k8s.io", "tasks", "kill", "--signal", "KILL", id]).map(drop)
    }

    /// Takes it off the network, or back on it.
    pub fn connect(&self, connected: bool) -> Result<()> {
        network::connect(&self.node, connected)
    }

    /// Has it enforce NetworkPolicies, by kube-router, which leaves services and routes alone.
    pub fn enforce_policies(&self, kube_router: &std::path::Path) -> Result<()> {
        let arguments = format!(
            "--run-firewall --run-router=false --run-service-proxy=false --enable-cni=false --hostname-override={} \
             --kubeconfig={}/admin.conf --master=https://{}",
            self.node.name(),
            self.plan.certificates().display(),
            self.plan.family.api_server()
        );
        let arguments: Vec<String> = arguments.split_whitespace().map(ToOwned::to_owned).collect();
        self.process("kube-router").start(Some(&self.node.space()), kube_router, &arguments)
    }

    /// Lets all packets pass again. Nothing else here filters by iptables.
    pub fn stop_enforcing(&self) -> Result<()> {
        self.process("kube-router").kill()?;
        run("nsenter", [&format!("--net=/run/netns/{}", self.node.space()), "iptables", "--flush"]).map(drop)
    }

    /// Makes an image known to it.
    pub fn load(&self, archive: &std::path::Path) -> Result<()> {
        let socket = self.node.containerd();
        let import = ["-n", "k8s.io", "images", "import"].map(std::ffi::OsStr::new);
        let address = [std::ffi::OsStr::new("-a"), socket.as_os_str()];
        run("ctr", address.into_iter().chain(import).chain([archive.as_os_str()])).map(drop)
    }

    fn command(&self, programs: &Programs, part: &str) -> (PathBuf, Vec<String>) {
        let root = self.node.root().display();
        match part {
            "containerd" => ("containerd".into(), vec![format!("--config={root}/containerd.toml")]),
            "kubelet" => {
                let identity = format!("{}/{}.conf", self.plan.certificates().display(), self.node.name());
                let arguments = [
                    format!("--config={root}/kubelet.json"),
                    format!("--kubeconfig={identity}"),
                    format!("--root-dir={root}/kubelet"),
                    format!("--cert-dir={root}/kubelet/pki"),
                    format!("--hostname-override={}", self.node.name()),
                    format!("--node-ip={}", self.node.address()),
                    format!("--node-labels=topology.kubernetes.io/zone={}", self.node.zone()),
                ];
                (programs.path(part), arguments.into())
            }
            _ => (programs.path(part), vec![format!("--config={root}/kube-proxy.json")]),
        }
    }

    fn containerd(&self, programs: &Programs) -> String {
        let root = self.node.root().display();
        let (socket, plugins) = (self.node.containerd(), programs.network_plugins());
        // Machines without CAP_SYS_RESOURCE cannot lower the score by which the system chooses whom to end.
        format!(
            r#"version = 2
root = "{root}/containerd"
state = "{root}/run/containerd"
[grpc]
address = "{}"
[plugins."io.containerd.internal.v1.opt"]
path = "{root}/containerd-opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
netns_mounts_under_state_dir = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{plugins}"
conf_dir = "{root}/network"
"#,
            socket.display()
        )
    }

    fn pod_network(&self) -> serde_json::Value {
        let leases = self.path("network-leases");
        json!({
            "cniVersion": "0.4.0", "name": "pods",
            "plugins": [
                {
                    "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
                    "ipam": {
                        "type": "host-local", "dataDir": leases, "routes": [{"dst": self.plan.family.pick("0.0.0.0/0", "::/0")}],
                        "ranges": [[{"subnet": self.node.pods()}]],
                    },
                },
                {"type": "portmap", "capabilities": {"portMappings": true}},
            ],
        })
    }

    fn wait_for_containerd(&self) -> Result<()> {
        let (process, socket) = (self.process("containerd"), self.node.containerd());
        let until = Instant::now() + PATIENCE;
        while run("ctr", ["-a", &socket.display().to_string(), "version"]).is_err() {
            process.must_run()?;
            if Instant::now() > until {
                bail!("containerd of {} does not answer", self.node.name());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn shims(&self) -> Result<Vec<u32>> {
        let socket = self.node.containerd().display().to_string();
        let of_this_node = |id: &u32| {
            let line = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
            let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
            words.first().is_some_and(|first| first.ends_with(b"containerd-shim-runc-v2"))
                && words.contains(&socket.as_bytes())
        };
        Ok(processes()?.into_iter().filter(of_this_node).collect())
    }

    fn process(&self, part: &str) -> Process {
        Process::named(&self.plan, &format!("{}.{part}", self.node.name()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.node.root().join(name)
    }
}

/// The numbers of all processes on the machine.
fn processes() -> Result<Vec<u32>> {
    let entries = fs::read_dir("/proc").context("list the processes")?;
    Ok(entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect())
}
