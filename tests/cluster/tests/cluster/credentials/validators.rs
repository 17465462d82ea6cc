//! What a Byzantine validator or edge can do with the files that it has.

use std::collections::BTreeSet;

use thermocline_authority_client::Client as AuthorityClient;
use thermocline_harness::eventually;
use thermocline_proto::authority::v1::validator_admin_client::ValidatorAdminClient;
use thermocline_proto::authority::v1::{EnrollRequest, Membership, Write, authority_client};
use thermocline_proto::v1::{records_client::RecordsClient, security_client::SecurityClient};

use super::*;

const VALIDATORS: [&str; 4] = ["ledger-4", "ledger-5", "ledger-6", "ledger-7"];

/// An edge, and a cell that is the archive.
pub(super) fn spec() -> Spec {
    let resources = json!({"limits": {"memory": "512Mi"}});
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "cold"}], "resources": resources});
    with_edge().object("StoragePool", "ledger", cell).pool(json!({"archive": {"pool": "ledger"}}))
}

async fn cannot_write_history_or_act_as_the_operator(cluster: &Cluster, own: &Credentials) -> Result<()> {
    let (kv, admin) = (connect(cluster.kv(VALIDATORS[1])?, own)?, connect(cluster.admin(VALIDATORS[1])?, own)?);
    let mut cell = authority_client::AuthorityClient::new(kv);
    let refusals = [
        code(cell.enroll(EnrollRequest { public_key: vec![7; 32].into() }).await),
        code(cell.submit(Write::default()).await),
        code(ValidatorAdminClient::new(admin.clone()).set_membership(Membership::default()).await),
        code(SecurityClient::new(admin).set_bundle(v1::SetBundleRequest::default()).await),
        read_own_key(connect(cluster.kv(NODES[0])?, own)?).await,
    ];
    ensure!(refusals == [Code::PermissionDenied; 5], "{refusals:?}");
    Ok(())
}

async fn cannot_reach_records(channel: Authenticated) {
    let (mut kv, everything) =
        (KvClient::new(channel.clone()), v1::DeleteRangeRequest { all: true, ..Default::default() });
    let refusals = [
        code(kv.get(v1::GetRequest { key: "key".into(), ..Default::default() }).await),
        code(kv.put(v1::PutRequest { key: "key".into(), ..Default::default() }).await),
        code(RecordsClient::new(channel).delete_range(everything).await),
    ];
    assert_eq!(refusals, [Code::PermissionDenied; 3]);
}

fn private_keys(directory: &Path) -> Result<Vec<String>> {
    let files = std::fs::read_dir(directory)?.map(|entry| std::fs::read_to_string(entry?.path()));
    Ok(files.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|text| text.contains("PRIVATE KEY")).collect())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_validator_or_an_edge_cannot_act_as_an_active_node_or_the_operator() -> Result<()> {
    let cluster = Cluster::start(spec())?;
    let addresses = VALIDATORS.iter().map(|node| Ok(cluster.kv(node)?.to_string())).collect::<Result<Vec<_>>>()?;
    let mut keys = private_keys(&secret_directory(&cluster, "issuer"))?.into_iter().collect::<BTreeSet<_>>();
    for node in [VALIDATORS[0], EDGE] {
        let own = certificate_in(&cluster, &mounted_by(cluster.pid(node)?)?)?;
        cannot_write_history_or_act_as_the_operator(&cluster, &own).await.context(node)?;
        if node != EDGE {
            cannot_reach_records(connect(cluster.kv(NODES[0])?, &own)?).await;
            cannot_reach_records(connect(cluster.kv(EDGE)?, &own)?).await;
        }
    }
    keys.remove(&std::fs::read_to_string(secret_directory(&cluster, "issuer").join("ca.key"))?);
    for node in [NODES[0], EDGE, VALIDATORS[0]] {
        let own = private_keys(&mounted_by(cluster.pid(node)?)?)?;
        assert!(own.len() == 1 && keys.remove(&own[0]), "{node} has the key of another role, or of the CA");
    }

    // Every role can still do its job. The password is sent as a Secret with a line ending has it.
    let reader = anonymous(&cluster)
        .with_login(thermocline_harness::ADMIN, thermocline_harness::password(thermocline_harness::ADMIN) + "\n");
    let reader = AuthorityClient::new("", &addresses, &reader.dialer(&addresses[0])?)?;
    cluster.client_of(cluster.kv(EDGE)?).await?.put("key", "value").await?;
    eventually("the write through the edge is in the archive", async || {
        ensure!(reader.get("key".into(), None).await?.is_some_and(|change| change.value == "value"));
        Ok(())
    })
    .await?;
    until_told(&cluster, "RolesSeparated", "Enforced")?;
    cluster.finish()
}
