//! The whole of it: up, down, and what is known of it.

use std::fs;
use std::panic::resume_unwind;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::command::run;
use crate::image::{Entry, Image};
use crate::kubeconfig::kubeconfig;
use crate::node::{Node, PAUSE};
use crate::plan::{CONTROL_SPACE, Family, MOST_NODES, Plan};
use crate::process::Process;
use crate::programs::Programs;
use crate::{control_plane, disks, network, weight};

/// For all nodes to be ready.
const PATIENCE: Duration = Duration::from_secs(180);
/// Where Debian has the one program that is many.
const BUSYBOX: &str = "/bin/busybox";

/// A cluster of this machine.
#[derive(Debug, Clone)]
pub struct Cluster {
    plan: Plan,
    programs: Programs,
}

impl Cluster {
    /// The cluster with this plan, whether it runs or not.
    pub fn new(plan: Plan, programs: Programs) -> Self {
        Self { plan, programs }
    }

    /// Starts it with so many nodes, or starts what of it does not run. Returns once all are ready.
    ///
    /// # Errors
    /// When a part does not start; what runs by then goes on, for a look at it.
    pub fn up(&self, nodes: u8) -> Result<()> {
        if !(1..=MOST_NODES).contains(&nodes) {
            bail!("{nodes} nodes: a test cluster has 1 to {MOST_NODES}");
        }
        let plan = &self.plan;
        if !network::is_mounted(CONTROL_SPACE) {
            if plan.root.exists() {
                eprintln!("test-cluster: removing {}, whose cluster did not survive a reboot", plan.root.display());
            }
            self.down()?;
        }
        let is_new = !plan.kubeconfig().exists();
        for folder in [plan.logs(), plan.processes()] {
            fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
        }
        self.programs.link(&plan.programs())?;
        if is_new {
            let authority = control_plane::identify(plan)?;
            for node in (1..=MOST_NODES).map(|number| plan.node(number)) {
                let (name, keys) = (node.name(), plan.certificates());
                authority.identify(&name, &format!("system:node:{name}"), Some("system:nodes"))?;
                fs::write(
                    keys.join(format!("{name}.conf")),
                    kubeconfig(&keys, &name, &plan.family.api_server().to_string()),
                )?;
            }
            self.write_pause()?;
        }
        weight::give_to_pods(nodes)?;
        network::make_control(plan.family)?;
        control_plane::start(plan, &self.programs)?;
        self.renew_disks()?;
        let mut objects = disks::classes();
        objects.extend(names(plan.family));
        for number in 1..=nodes {
            objects.extend(self.add_node(number)?);
        }
        self.apply(&objects)?;
        self.wait_until_ready(nodes)
    }

    /// Ends everything and removes what it wrote.
    ///
    /// # Errors
    /// When something cannot be ended or removed; called again it goes on.
    pub fn down(&self) -> Result<()> {
        for number in 1..=MOST_NODES {
            Node::new(&self.plan, number).kill()?;
        }
        for part in control_plane::PARTS.iter().rev() {
            Process::named(&self.plan, part).kill()?;
        }
        self.unmount()?;
        for node in (1..=MOST_NODES).map(|number| self.plan.node(number)) {
            network::remove(&node.space())?;
        }
        network::remove(CONTROL_SPACE)?;
        match fs::remove_dir_all(&self.plan.root) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("remove {}", self.plan.root.display()))
            }
            _ => Ok(()),
        }
    }

    /// Runs `kubectl` as administrator; what it printed.
    ///
    /// # Errors
    /// When it fails, with what it said.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        let config = format!("--kubeconfig={}", self.plan.kubeconfig().display());
        run(self.programs.path("kubectl"), std::iter::once(config.as_str()).chain(arguments.iter().copied()))
    }

    /// Makes an image known to all nodes.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn load(&self, archive: &Path) -> Result<()> {
        let there = (1..=MOST_NODES).filter(|number| self.plan.node(*number).root().exists());
        std::thread::scope(|scope| {
            let imports: Vec<_> = there.map(|number| scope.spawn(move || self.node(number).load(archive))).collect();
            imports.into_iter().try_for_each(|import| import.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }

    /// Ends the API server as a power loss does. Pods go on.
    ///
    /// # Errors
    /// When it cannot be ended.
    pub fn kill_api_server(&self) -> Result<()> {
        Process::named(&self.plan, "api-server").kill()
    }

    /// Starts it again.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start_api_server(&self) -> Result<()> {
        control_plane::start(&self.plan, &self.programs)
    }

    /// A command that runs as administrator in the control plane's network namespace, from where pod IPs are routable.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{CONTROL_SPACE}")).arg(program);
        command.env("KUBECONFIG", self.plan.certificates().join("admin.conf"));
        command
    }

    /// A node, by its number.
    pub fn node(&self, number: u8) -> Node {
        Node::new(&self.plan, number)
    }

    /// What it is made of.
    pub fn programs(&self) -> &Programs {
        &self.programs
    }

    fn add_node(&self, number: u8) -> Result<Vec<Value>> {
        let (plan, node) = (self.plan.node(number), self.node(number));
        fs::create_dir_all(plan.root())?;
        network::make_node(&self.plan, &plan)?;
        let volumes = disks::make(&plan)?;
        node.configure(&self.programs)?;
        node.start(&self.programs)?;
        node.load(&self.pause())?;
        Ok(volumes)
    }

    /// Empties the disks whose claims are gone and offers them again.
    ///
    /// # Errors
    /// When one cannot be emptied.
    pub fn renew_disks(&self) -> Result<()> {
        let released =
            "jsonpath={range .items[?(@.status.phase==\"Released\")]}{.metadata.name} {.spec.local.path}{\"\\n\"}{end}";
        for line in self.kubectl(&["get", "pv", "-o", released])?.lines() {
            let (name, path) = line.split_once(' ').context("a volume has a name and a path")?;
            for entry in fs::read_dir(path).with_context(|| format!("list {path}"))? {
                fs::remove_dir_all(entry?.path()).with_context(|| format!("empty {path}"))?;
            }
            self.kubectl(&["patch", "pv", name, "--type=merge", "-p", r#"{"spec":{"claimRef":null}}"#])?;
        }
        Ok(())
    }

    fn apply(&self, objects: &[Value]) -> Result<()> {
        let file = self.plan.root.join("objects.json");
        fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())?;
        self.kubectl(&["apply", "--server-side", "-f", &file.display().to_string()]).map(drop)
    }

    fn wait_until_ready(&self, nodes: u8) -> Result<()> {
        let until = Instant::now() + PATIENCE;
        loop {
            let ready = "jsonpath={range .items[*]}{.status.conditions[?(@.type==\"Ready\")].status} {end}";
            let said = self.kubectl(&["get", "nodes", "-o", ready])?;
            if said.split_whitespace().filter(|status| *status == "True").count() >= usize::from(nodes) {
                return Ok(());
            }
            if Instant::now() > until {
                bail!("not all of {nodes} nodes are ready: {said}; logs are in {}", self.plan.logs().display());
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn pause(&self) -> std::path::PathBuf {
        self.plan.root.join("pause.tar")
    }

    /// A sandbox holds the pod's namespaces and does nothing else.
    fn write_pause(&self) -> Result<()> {
        let entries = vec![Entry::File(BUSYBOX.into(), "bin/busybox".to_owned())];
        let entrypoint = ["/bin/busybox", "sleep", "2147483647"].map(ToOwned::to_owned).into();
        Image { name: PAUSE.to_owned(), entries, entrypoint, user: "65535".to_owned() }.save(&self.pause())
    }

    /// Everything that is mounted below its folder, the innermost first.
    fn unmount(&self) -> Result<()> {
        let root = self.plan.root.display().to_string();
        let mounts = fs::read_to_string("/proc/self/mounts").context("read what is mounted")?;
        let ours = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        let ours: Vec<&str> =
            ours.filter(|path| path.strip_prefix(&root).is_some_and(|rest| rest.starts_with('/'))).collect();
        ours.iter().rev().try_for_each(|path| run("umount", ["-l", path]).map(drop))
    }
}

/// The service of names; who answers is the control plane's.
fn names(family: Family) -> [Value; 2] {
    let ports = |target: &str| json!([{"name": "dns", "protocol": "UDP", target: 53}, {"name": "dns-tcp", "protocol": "TCP", target: 53}]);
    [
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "kube-dns", "namespace": "kube-system"},
            "spec": {"clusterIP": family.dns_service(), "ports": ports("port")},
        }),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family.pick("IPv4", "IPv6"),
            "metadata": {
                "name": "kube-dns", "namespace": "kube-system",
                "labels": {"kubernetes.io/service-name": "kube-dns", "endpointslice.kubernetes.io/managed-by": "test-cluster"},
            },
            "endpoints": [{"addresses": [family.control()], "conditions": {"ready": true}}], "ports": ports("port"),
        }),
    ]
}
