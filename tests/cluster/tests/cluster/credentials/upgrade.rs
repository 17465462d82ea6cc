//! A cluster of the last release without roles, aa60114, gets them during a rolling upgrade.

use thermocline_client::{Endpoints, Options};
use thermocline_harness::{Programs, Site, manifest};

use super::*;

fn until_user_told(cluster: &Cluster, user: &str, status: &str, words: &str) -> Result<()> {
    until(&format!("the user's condition says {words:?}"), || {
        let user = cluster.run(&["get", "storageuser", user])?;
        let ready = &user["status"]["conditions"][0];
        ensure!(ready["status"] == status && ready["message"].to_string().contains(words), "{ready}");
        Ok(())
    })
}

fn start(directory: &Path, released: &Programs) -> Result<Cluster> {
    let site = Site::free(directory)?;
    let mut spec = if std::env::var_os("UPGRADE_VALIDATORS").is_some() { validators::spec() } else { with_edge() };
    spec.write(&site)?;
    let cluster = Cluster::open(site, released)?;
    apply_secret(&cluster, "app", &json!({"password": "secret\n"}))?;
    cluster.apply_manifests(&manifest(
        "StorageUser",
        "app",
        &json!({"cluster": CLUSTER, "admin": true, "passwordSecretRef": {"name": "app"}}),
    ))?;
    until("the user is enforced", || {
        ensure!(cluster.run(&["get", "storageuser", "app"])?["status"]["conditions"][0]["reason"] == "Enforced");
        Ok(())
    })?;
    Ok(cluster)
}

#[suite::upgrade]
#[tokio::test(flavor = "multi_thread")]
async fn the_shared_certificate_of_the_release_ends_up_without_rights() -> Result<()> {
    let (released, current, directory) = (Programs::released()?, Programs::current()?, tempfile::tempdir()?);
    let cluster = &mut start(directory.path(), &released)?;
    let (first, edge) = (cluster.kv(NODES[0])?, cluster.kv(EDGE)?);
    let old = certificate_in(cluster, &mounted_by(cluster.pid(EDGE)?)?)?;
    assert_eq!(read_own_key(connect(first, &old)?).await, Code::Ok);

    let (login, mut clients) = (anonymous(cluster).with_login("app", "secret"), Vec::new());
    for endpoints in [cluster.endpoints()?, Endpoints::parse_list(&format!("{edge}:1"))?] {
        clients.push(
            Client::connect_with(endpoints, Options { timeout: Duration::from_secs(60), ..Options::default() }, &login)
                .await?,
        );
    }
    under_load(clients, || {
        let active = NODES.map(|node| cluster.pid(node).ok());
        cluster.replace_supervisor(&current)?;
        until_told(cluster, "RolesSeparated", "waiting for the upgrade of")?;
        ensure!(
            NODES.map(|node| cluster.pid(node).ok()) == active,
            "the upgrade of the operator has restarted an Active node"
        );
        let denied = json!({"cluster": CLUSTER, "deny": ["RangeDelete"], "passwordSecretRef": {"name": "app"}});
        cluster.apply_manifests(&manifest("StorageUser", "denied", &denied))?;
        until_user_told(cluster, "denied", "False", "a version that enforces spec.deny")?;
        cluster.link_node(&current)?;
        let status = cluster.run(&["local", "status"])?;
        for node in status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["name"].as_str()) {
            cluster.restart_node(node)?;
        }
        until_user_told(cluster, "denied", "True", "can log in")?;
        until_told(cluster, "RolesSeparated", "Enforced")
    })
    .await?;

    let of_edge = certificate_in(cluster, &mounted_by(cluster.pid(EDGE)?)?)?;
    assert_eq!(read_own_key(connect(first, &old)?).await, Code::Unauthenticated);
    assert_eq!(read_own_key(connect(first, &of_edge)?).await, Code::PermissionDenied);
    let exact = anonymous(cluster).with_login("app", "secret\n");
    KvClient::new(connect(first, &exact)?).route(v1::RouteRequest::default()).await?;
    Ok(())
}
