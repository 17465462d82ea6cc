//! `test-cluster`: a real Kubernetes on this machine, for tests.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};
use thermocline_test_cluster::{Cluster, Image, Plan, Programs, forward};

/// A real Kubernetes of several nodes on this machine. Needs root.
#[derive(Parser)]
struct Arguments {
    /// The folder with the programs of Kubernetes. Default: that of the running cluster, else /usr/local/bin.
    #[arg(long, env = "THERMOCLINE_CLUSTER_PROGRAMS")]
    programs: Option<PathBuf>,
    /// Use IPv6 addresses only.
    #[arg(long, env = "THERMOCLINE_CLUSTER_IPV6", value_parser = clap::builder::FalseyValueParser::new())]
    ipv6: bool,
    /// How long a new cluster caches DNS records. The default is that of kubeadm.
    #[arg(long, default_value_t = Plan::default().dns_seconds)]
    dns_seconds: u16,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts it, or what of it does not run; says how to reach it.
    Up {
        /// How many nodes, in three zones.
        #[arg(long, default_value_t = 3)]
        nodes: u8,
    },
    /// Prints the shell command that makes kubectl and helm available for it.
    Env,
    /// Ends it and removes all it wrote.
    Down,
    /// Makes an image of a folder.
    Image {
        /// `name:tag`, or several separated by commas.
        name: String,
        /// The docker-archive to write.
        archive: PathBuf,
        /// Its files.
        folder: PathBuf,
    },
    /// Makes images known to all nodes.
    Load {
        /// docker-archives.
        #[arg(required = true)]
        archives: Vec<PathBuf>,
    },
    /// Offers disks again whose claims are gone.
    Renew,
    /// Changes what a node can do.
    Node {
        /// Its name: n1, n2, ...
        name: String,
        /// What happens to it.
        #[arg(value_enum)]
        change: Change,
    },
    /// Carries connections from loopback into the cluster's network.
    #[command(hide = true)]
    Forward {
        /// Outside.
        from: SocketAddr,
        /// Inside.
        to: SocketAddr,
    },
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Change {
    /// Starts its kubelet, containerd and kube-proxy again.
    Start,
    /// Ends these three; its containers go on.
    Abandon,
    /// Ends everything on it.
    Kill,
    /// Takes it off the network.
    Disconnect,
    /// Puts it back.
    Connect,
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("test-cluster: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn print_exports(plan: &Plan) {
    println!("export KUBECONFIG={} PATH=\"{}:$PATH\"", plan.kubeconfig().display(), plan.programs().display());
}

fn run(Arguments { programs, ipv6, dns_seconds, command }: Arguments) -> Result<()> {
    if let Command::Forward { from, to } = command {
        return forward("thermocline-control", from, to);
    }
    if let Command::Image { name, archive, folder } = command {
        return Image::of_folder(&name, &folder)?.save(&archive);
    }
    if !rustix::process::geteuid().is_root() {
        bail!("a test cluster needs root: it makes network namespaces and mounts disks");
    }
    let mut plan = if ipv6 { Plan::default().on_ipv6() } else { Plan::default() };
    plan.dns_seconds = dns_seconds;
    if !matches!(command, Command::Up { .. } | Command::Down) && !plan.kubeconfig().exists() {
        bail!("there is no test cluster; `make cluster-up` starts one");
    }
    let programs = programs.or_else(|| plan.programs().read_link().ok()).unwrap_or_else(|| "/usr/local/bin".into());
    let cluster = Cluster::new(plan.clone(), Programs::find(&programs)?);
    match command {
        Command::Up { nodes } => {
            cluster.up(nodes)?;
            print_exports(&plan);
        }
        Command::Env => print_exports(&plan),
        Command::Down => cluster.down()?,
        Command::Load { archives } => archives.iter().try_for_each(|archive| cluster.load(archive))?,
        Command::Renew => cluster.renew_disks()?,
        Command::Node { name, change } => {
            let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
            let Some(number) = number else { bail!("{name} is no node: n1, n2, ...") };
            let node = cluster.node(number);
            match change {
                Change::Start => node.start(cluster.programs())?,
                Change::Abandon => node.abandon()?,
                Change::Kill => node.kill()?,
                Change::Disconnect => node.connect(false)?,
                Change::Connect => node.connect(true)?,
            }
        }
        Command::Forward { .. } | Command::Image { .. } => {}
    }
    Ok(())
}
