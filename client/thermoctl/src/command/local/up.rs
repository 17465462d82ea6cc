//! `local up`: judges the manifests, makes the state folder, starts a supervisor and waits until the fleet is ready.

use std::{
    env, fs, io,
    net::Ipv4Addr,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use thermocline_crds::{Kind, Object, validate};
use thermocline_fleet::{
    desired,
    local::{HomeSettings, Layout, NodeAddresses, NodeProcess, OneMachine, Purpose, SupervisorRecord, taken_addresses},
    revision::Memory,
};

use super::{default_cluster, failed, home_flag, node_program, ready::wait_until_ready, refused, supervise_here};
use crate::{
    CommandError, ExitCode,
    command::{
        Ended, auxiliary, fleet,
        manifests::{self, Manifests},
    },
    context::Context,
    home,
};

const ATTEMPTED: &str = "starting the cluster";

/// The manifests, judged by themselves and together.
pub(in crate::command) fn read_manifests(file: &Path) -> Result<Manifests, CommandError> {
    let manifests = manifests::read_objects(&[file.to_owned()])?;
    if manifests.names().is_empty() {
        return Err(CommandError::Usage(format!("{} contains no objects", file.display())));
    }
    Ok(manifests)
}

/// Where a fleet of these manifests lives: the folder that was named, else one with the cluster's name.
fn home_of(context: &Context, objects: &[Object]) -> Result<Layout, CommandError> {
    if let Some(home) = &context.global.home {
        return Ok(Layout::new(fleet::absolute(home)?));
    }
    let cluster = objects.iter().find(|object| object.kind() == Kind::StorageCluster).map(Object::name);
    let Some(cluster) = cluster else {
        return Err(CommandError::Usage(
            "the manifests contain no StorageCluster: add one, or specify a cluster's state directory with --home DIR"
                .to_owned(),
        ));
    };
    Ok(Layout::new(home::default_root()?.join(cluster)))
}

/// Makes or takes up a state folder with these objects in it. Nothing is changed where anything is refused.
pub(in crate::command) fn prepare(
    context: &Context,
    layout: &Layout,
    settings: HomeSettings,
    manifests: impl Into<Manifests>,
) -> Result<(), CommandError> {
    let manifests = manifests.into();
    let objects = &manifests.objects;
    let known = layout.settings().map_err(|error| failed(ATTEMPTED)(&error))?;
    if known.is_none() {
        // Judged before the folder is made, so that a bad manifest leaves nothing behind.
        let mut wrong: Vec<String> = validate::set(objects).iter().map(ToString::to_string).collect();
        wrong.extend(desired::refusals(objects));
        if !wrong.is_empty() {
            return Err(refused(ATTEMPTED, format!("nothing was started:\n  {}", wrong.join("\n  "))));
        }
    }
    let all: Vec<Object> = match known {
        None => objects.clone(),
        Some(_) => {
            let store = fleet::store(layout);
            let planned = store.plan(objects.clone()).map_err(fleet::failure(ATTEMPTED))?;
            let mut all = store.list().map_err(fleet::failure(ATTEMPTED))?;
            for (new, _) in planned {
                all.retain(|old| (old.kind(), old.name()) != (new.kind(), new.name()));
                all.push(new);
            }
            all
        }
    };
    auxiliary::check(layout, &manifests.auxiliary, &all)?;
    let settings = known.unwrap_or(settings);
    check_addresses(layout, &all, settings.first_address)?;
    layout.create(settings).map_err(|error| failed(ATTEMPTED)(&error))?;
    for (object, change) in fleet::write_to(context, layout, manifests)? {
        tracing::info!(object, change = change.as_str());
    }
    Ok(())
}

/// An address that something else uses is told before anything is started.
fn check_addresses(layout: &Layout, objects: &[Object], first_address: Ipv4Addr) -> Result<(), CommandError> {
    let running = NodeProcess::alive(layout);
    let machine = OneMachine { first_address, nodes_folder: layout.nodes() };
    let wanted = desired::desired(objects, &machine, &mut Memory::default());
    let absent = wanted.nodes.values().map(|node| &node.run).filter(|run| !running.contains_key(&run.name));
    let taken = taken_addresses(absent);
    let Some(first) = taken.first() else {
        return Ok(());
    };
    if first.reason == std::io::ErrorKind::AddrNotAvailable {
        return Err(refused(
            ATTEMPTED,
            format!(
                "this host does not have the address {} of {}; pass one of its addresses with --address, such as 127.0.0.1",
                first.address.ip(),
                first.node
            ),
        ));
    }
    let list: Vec<String> =
        taken.iter().map(|one| format!("{} ({} of {})", one.address, one.listener, one.node)).collect();
    Err(refused(
        ATTEMPTED,
        format!(
            "another process is listening on {}; stop it (if it is another local cluster, see `thermoctl local status`), change spec.listeners of the StorageCluster, or give the nodes other addresses with --address (currently {})",
            list.join(", "),
            first.address.ip()
        ),
    ))
}

/// The state directory that other commands would select, or else that of the default cluster.
fn home_without_manifests(context: &Context) -> Result<Layout, CommandError> {
    if let Some(home) = &context.global.home {
        return Ok(Layout::new(fleet::absolute(home)?));
    }
    match home::state_directory(None) {
        Err(CommandError::NoCluster { .. }) => Ok(Layout::new(home::default_root()?.join(default_cluster::NAME))),
        found => found.map(Layout::new),
    }
}

/// Whether the state directory has a cluster that can start without manifests. `false` means that it is new.
fn has_cluster(layout: &Layout) -> Result<bool, CommandError> {
    let Some(settings) = layout.settings().map_err(|error| failed(ATTEMPTED)(&error))? else {
        return Ok(false);
    };
    let objects = fleet::store(layout).list().map_err(fleet::failure(ATTEMPTED))?;
    let problem = if settings.purpose == Purpose::Demonstration {
        "belongs to `thermoctl demo`, which deletes its data; choose another directory with --home DIR"
    } else if objects.iter().any(|object| object.kind() == Kind::StorageCluster) {
        return Ok(true);
    } else {
        "has no StorageCluster; pass manifests with -f"
    };
    let root = layout.root().display();
    Err(refused(
        ATTEMPTED,
        format!("{root} {problem}, or delete it with `thermoctl local down --home {root} --destroy --yes`"),
    ))
}

fn prepare_default(context: &Context, layout: &Layout, settings: HomeSettings) -> Result<(), CommandError> {
    default_cluster::require_loopback(settings.first_address)?;
    let port = default_cluster::free_redis_port(settings.first_address, layout.nodes())?;
    prepare(context, layout, settings, default_cluster::objects(port)?)?;
    context.printer.remark(&format!("created the default cluster, with Redis on {}:{port}", settings.first_address));
    if port != default_cluster::REDIS_PORT {
        context.printer.warn(&format!(
            "port {} is in use by another process; pass `-p {port}` to redis-cli to reach this cluster",
            default_cluster::REDIS_PORT
        ));
    }
    Ok(())
}

pub(super) async fn up(
    context: &Context,
    file: Option<&Path>,
    foreground: bool,
    address: Option<Ipv4Addr>,
    wait: Duration,
) -> Ended {
    let manifests = file.map(read_manifests).transpose()?;
    let layout = match &manifests {
        Some(manifests) => home_of(context, &manifests.objects)?,
        None => home_without_manifests(context)?,
    };
    let resumes = manifests.is_none() && has_cluster(&layout)?;
    if let Some(record) = SupervisorRecord::alive(&layout) {
        if resumes && !foreground {
            context.printer.remark("the cluster is already running");
            let ended = || SupervisorRecord::alive(&layout).is_none().then(|| "the supervisor exited".to_owned());
            wait_until_ready(context, &layout, wait, ended).await?;
            return tell_next_steps(context, &layout);
        }
        let update = file.map(|file| format!("update its cluster with `thermoctl apply -f {}`, or ", file.display()));
        return Err(refused(
            ATTEMPTED,
            format!(
                "a supervisor is already running for {} (process {}); {}stop it with `thermoctl local down`",
                layout.root().display(),
                record.process.pid,
                update.unwrap_or_default()
            ),
        ));
    }
    let settings = HomeSettings { first_address: address.unwrap_or(Ipv4Addr::LOCALHOST), purpose: Purpose::Fleet };
    match manifests {
        Some(manifests) => prepare(context, &layout, settings, manifests)?,
        None if resumes => prepare(context, &layout, settings, Manifests::default())?,
        None => prepare_default(context, &layout, settings)?,
    }
    if foreground {
        context.printer.remark("Ctrl-C stops the cluster and keeps its data");
        return supervise_here(&layout).await;
    }
    let mut supervisor = spawn_supervisor(&layout)?;
    wait_until_ready(context, &layout, wait, || match supervisor.try_wait() {
        Ok(None) => None,
        Ok(Some(status)) => {
            Some(format!("the supervisor exited ({status}); see {}", layout.supervisor_log().display()))
        }
        Err(error) => Some(format!("cannot check the supervisor's process: {error}")),
    })
    .await?;
    tell_next_steps(context, &layout)
}

fn spawn_supervisor(layout: &Layout) -> Result<std::process::Child, CommandError> {
    let log_path = layout.supervisor_log();
    let written = |source: io::Error| CommandError::Write { what: log_path.display().to_string(), source };
    let log = fs::OpenOptions::new().create(true).append(true).open(&log_path).map_err(written)?;
    let errors =
        log.try_clone().map_err(|source| CommandError::Write { what: "the supervisor's log".to_owned(), source })?;
    let program = env::current_exe().map_err(|source| CommandError::Read { path: "thermoctl".into(), source })?;
    Command::new(&program)
        .args(["--verbose", "local", "supervise", "--home"])
        .arg(layout.root())
        .env("THERMOCLINE_NODE_BINARY", node_program())
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn()
        .map_err(|source| CommandError::Read { path: program, source })
}

pub(super) fn addresses(layout: &Layout) -> Result<Vec<NodeAddresses>, CommandError> {
    NodeAddresses::read(layout).map_err(|source| CommandError::Read { path: layout.layers(), source })
}

fn tell_next_steps(context: &Context, layout: &Layout) -> Ended {
    let endpoints = thermocline_client::Endpoints::read(&layout.endpoints())?;
    let nodes: Vec<serde_json::Value> = endpoints
        .nodes()
        .iter()
        .map(|node| serde_json::json!({ "name": node.name, "kv": node.kv, "admin": node.admin, "http": node.http }))
        .collect();
    let all = addresses(layout)?;
    let redis: Vec<_> = all.iter().filter(|node| node.layer.is_active()).filter_map(|node| node.redis).collect();
    let layered: Vec<_> = all.iter().filter(|node| !node.layer.is_active()).collect();
    let answer = serde_json::json!({ "home": layout.root(), "nodes": nodes, "layers": layered, "redis": redis });
    context.printer.print(&answer, |_| {
        let rows = endpoints.nodes().iter().map(|node| {
            vec![node.name.clone(), node.kv.clone(), node.admin.clone(), node.http.clone().unwrap_or_default()]
        });
        let rows = rows.chain(layered.iter().map(|node| {
            vec![format!("{} ({:?})", node.name, node.layer), node.kv.clone(), node.admin.clone(), node.http.clone()]
        }));
        let redis = redis.first().map(|at| format!("  redis-cli -h {} -p {} get greeting\n", at.ip(), at.port()));
        let redis = redis.unwrap_or_default();
        let table = context.printer.table(&["NODE", "KV", "ADMIN", "HTTP"], rows.collect());
        let flag = home_flag(context, layout);
        format!(
            "{table}\nThe cluster is ready; its state is in {}. Try:\n  thermoctl put{flag} greeting hello\n  thermoctl get{flag} greeting\n{redis}  thermoctl get{flag} all\n  thermoctl tiers{flag}\n  thermoctl top{flag}\n  thermoctl local down{flag}\n",
            layout.root().display()
        )
    })?;
    Ok(ExitCode::Success)
}
