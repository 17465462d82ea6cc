//! A cluster of the last release without roles, aa60114, gets them during a rolling upgrade.

use std::net::Ipv4Addr;

use thermocline_client::{Endpoints, Options};
use thermocline_faults::{Signal, signal};
use thermocline_upgrade::{Programs, Site, manifest};

use super::*;

/// Stops the cluster, also after a failure.
struct Running(Control);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The supervisor starts nodes through this link.
fn link_node(site: &Site, programs: &Programs) -> Result<()> {
    let new = site.directory.join("link");
    std::os::unix::fs::symlink(programs.node(), &new)?;
    Ok(std::fs::rename(new, site.directory.join("thermocline-node"))?)
}

fn pid(control: &Control, node: &str) -> Result<u32> {
    let status = control.run(&["local", "status"])?;
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    process(&nodes.find(|one| one["name"] == node).context("there is no such node")?["process"])
}

fn replace_supervisor(control: &mut Control, programs: &Programs) -> Result<()> {
    signal(process(&control.run(&["local", "status"])?["supervisor"])?, Signal::KILL)?;
    until("the supervisor has ended", || {
        Ok(std::fs::File::open(control.site.state().join("supervisor.lock"))?.try_lock()?)
    })?;
    control.supervisor = programs.clone();
    control.up()
}

fn restart(control: &Control, node: &str) -> Result<()> {
    let old = pid(control, node)?;
    signal(old, Signal::TERM)?;
    until("the node has restarted", || {
        let new = pid(control, node)?;
        let ready = std::fs::read_to_string(control.site.node(node).join("ready.json"))?;
        ensure!(new != old && serde_json::from_str::<Value>(&ready)?["pid"] == new, "{node} is not ready");
        Ok(())
    })?;
    control.settled_shards().map(drop)
}

fn until_user_told(control: &Control, user: &str, status: &str, words: &str) -> Result<()> {
    until(&format!("the user's condition says {words:?}"), || {
        let user = control.run(&["get", "storageuser", user])?;
        let ready = &user["status"]["conditions"][0];
        ensure!(ready["status"] == status && ready["message"].to_string().contains(words), "{ready}");
        Ok(())
    })
}

fn start(directory: &Path, released: &Programs) -> Result<Running> {
    let site = Site::free(directory)?;
    let [kv, admin, http, peer] = site.ports;
    let spec = if std::env::var_os("UPGRADE_VALIDATORS").is_some() { validators::spec() } else { with_edge() };
    let spec = spec.cluster(json!({"listeners": {"kv": kv, "admin": admin, "http": http, "peer": peer}}));
    std::fs::write(site.manifests(), spec.manifests())?;
    link_node(&site, released)?;
    let running = Running(Control { name: CLUSTER, site, supervisor: released.clone(), environment: Vec::new() });
    running.0.up()?;
    apply_secret(&running.0, "app", &json!({"password": "secret\n"}))?;
    running.0.apply(&manifest(
        "StorageUser",
        "app",
        &json!({"cluster": CLUSTER, "admin": true, "passwordSecretRef": {"name": "app"}}),
    ))?;
    until("the user is enforced", || {
        ensure!(running.0.run(&["get", "storageuser", "app"])?["status"]["conditions"][0]["reason"] == "Enforced");
        Ok(())
    })?;
    Ok(running)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of aa60114: make test-upgrade"]
async fn the_shared_certificate_of_the_release_ends_up_without_rights() -> Result<()> {
    let (released, current, directory) = (Programs::released()?, Programs::current()?, tempfile::tempdir()?);
    let mut running = start(directory.path(), &released)?;
    let control = &mut running.0;
    let [first, edge] = [0, 3].map(|index| {
        SocketAddr::from((Ipv4Addr::from(u32::from(control.site.address) + index), control.site.ports[0]))
    });
    let old = certificate_in(control, &mounted_by(pid(control, EDGE)?)?)?;
    assert_eq!(read_own_key(connect(first, &old)?).await, Code::Ok);

    let (login, mut clients) = (anonymous(control).with_login("app", "secret"), Vec::new());
    for endpoints in
        [Endpoints::read(&control.site.state().join("endpoints.yaml"))?, Endpoints::parse_list(&format!("{edge}:1"))?]
    {
        clients.push(
            Client::connect_with(endpoints, Options { timeout: Duration::from_secs(60), ..Options::default() }, &login)
                .await?,
        );
    }
    under_load(clients, || {
        let active = NODES.map(|node| pid(control, node).ok());
        replace_supervisor(control, &current)?;
        until_told(control, "RolesSeparated", "waiting for the upgrade of")?;
        ensure!(
            NODES.map(|node| pid(control, node).ok()) == active,
            "the upgrade of the operator has restarted an Active node"
        );
        let denied = json!({"cluster": CLUSTER, "deny": ["RangeDelete"], "passwordSecretRef": {"name": "app"}});
        control.apply(&manifest("StorageUser", "denied", &denied))?;
        until_user_told(control, "denied", "False", "a version that enforces spec.deny")?;
        link_node(&control.site, &current)?;
        let status = control.run(&["local", "status"])?;
        for node in status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["name"].as_str()) {
            restart(control, node)?;
        }
        until_user_told(control, "denied", "True", "can log in")?;
        until_told(control, "RolesSeparated", "Enforced")
    })
    .await?;

    let of_edge = certificate_in(control, &mounted_by(pid(control, EDGE)?)?)?;
    assert_eq!(read_own_key(connect(first, &old)?).await, Code::Unauthenticated);
    assert_eq!(read_own_key(connect(first, &of_edge)?).await, Code::PermissionDenied);
    let exact = anonymous(control).with_login("app", "secret\n");
    KvClient::new(connect(first, &exact)?).route(v1::RouteRequest::default()).await?;
    Ok(())
}
