//! The audit log, and users that are denied range deletes.

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_harness::{ADMIN, Cluster, Spec, eventually, password, until};
use thermocline_proto::v1;
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::v1::cuts_client::CutsClient;
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::v1::recovery_client::RecoveryClient;
use thermocline_proto::v1::restores_client::RestoresClient;
use tonic::Code;

const NODE: &str = "main-0";
const EDGE: &str = "edge-3";

fn audit_log(cluster: &Cluster, node: &str) -> Result<String> {
    let log = std::fs::read_to_string(cluster.node_directory(node).join("node.log"))?;
    Ok(Vec::from_iter(log.lines().filter(|line| line.contains(" audit: "))).join("\n"))
}

fn expect_line(cluster: &Cluster, node: &str, user: &str, fields: &str) -> Result<()> {
    let sender = format!("user={user:?} address=127.");
    until("the action is in the audit log", || {
        let log = audit_log(cluster, node)?;
        let is_logged = log.lines().any(|line| line.contains(&sender) && line.contains(fields));
        ensure!(is_logged, "{node} has no line of {user} with {fields}:\n{log}");
        Ok(())
    })
}

fn log_in(cluster: &Cluster, user: &str, password: &str) -> Result<redis::Connection> {
    let mut connection = cluster.connect(NODE)?;
    redis::cmd("AUTH").arg(user).arg(password).query::<()>(&mut connection)?;
    Ok(connection)
}

#[suite::slow]
#[test]
fn a_cluster_without_security_logs_destructive_commands_but_no_polling() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node().redis())?;
    // Any login is accepted here, so its name proves nothing.
    let mut connection = log_in(&cluster, "claimed", "any")?;
    redis::cmd("FLUSHALL").query::<()>(&mut connection)?;
    redis::pipe().atomic().cmd("SCRIPT").arg("FLUSH").query::<()>(&mut connection)?;
    expect_line(&cluster, NODE, "(anonymous)", r#"action="FLUSHALL" resource="all keys" outcome="ok""#)?;
    expect_line(&cluster, NODE, "(anonymous)", r#"action="SCRIPT FLUSH" outcome="ok""#)?;
    let log = audit_log(&cluster, NODE)?;
    ensure!(!log.contains("Admin/Status") && !log.contains("Capacity/"), "{log}");
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_denied_user_deletes_no_range_and_the_log_names_every_sender() -> Result<()> {
    let spec = Spec::default().redis().secured().cluster(json!({"tls": {"allowPlaintext": true}}));
    let pool = json!({"layer": "Edge", "region": "eu", "replicas": 1});
    let cluster = Cluster::start(spec.object("StoragePool", "edge", pool))?;
    let app = cluster.add_user("app", json!([{"prefix": "", "access": "ReadWrite"}]))?;
    let mut earlier = log_in(&cluster, "app", &password("app"))?;
    redis::cmd("FLUSHDB").query::<()>(&mut earlier)?;
    expect_line(&cluster, NODE, "app", r#"action="FLUSHDB" resource="database 0" outcome="ok""#)?;

    cluster.apply("StorageUser", "app", json!({"admin": true, "deny": ["RangeDelete"]}))?;
    for node in [NODE, EDGE] {
        let records = RecordsClient::new(cluster.channel_as(cluster.kv(node)?, &app)?);
        eventually("the node enforces the denial", async || {
            let range = v1::DeleteRangeRequest { start: "a".into(), end: "b".into(), all: false };
            let result = records.clone().delete_range(range).await;
            ensure!(result.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied), "{result:?}");
            Ok(())
        })
        .await?;
        expect_line(&cluster, node, "app", r#"protocol="grpc" action="login" outcome="ok""#)?;
        expect_line(&cluster, node, "app", r#"DeleteRange" resource="keys from 'a' to 'b'" outcome="denied""#)?;
    }

    let mut connection = log_in(&cluster, "app", &password("app"))?;
    redis::cmd("SET").arg("kept").arg("secret-value").query::<()>(&mut connection)?;
    assert!(redis::cmd("FLUSHALL").query::<()>(&mut earlier).is_err());
    for command in ["FLUSHALL", "FLUSHDB"] {
        let result = redis::cmd(command).query::<()>(&mut connection);
        assert!(result.as_ref().is_err_and(|error| error.to_string().contains("denies RangeDelete")), "{result:?}");
        let script = format!("return redis.call('{command}')");
        assert!(redis::cmd("EVAL").arg(script).arg(0).query::<()>(&mut connection).is_err());
        assert!(redis::pipe().atomic().cmd(command).query::<()>(&mut connection).is_err());
    }
    assert_eq!(redis::cmd("DEL").arg("kept").query::<u64>(&mut connection)?, 1);
    expect_line(&cluster, NODE, "app", r#"action="FLUSHALL" resource="all keys" outcome="denied""#)?;

    AdminClient::new(cluster.channel(cluster.kv(NODE)?)?).reclassify(v1::ReclassifyRequest::default()).await?;
    expect_line(&cluster, NODE, ADMIN, r#"action="Admin/Reclassify" outcome="ok""#)?;
    for (user, logged) in [("app", "app"), ("secret-name", "(unknown)")] {
        assert!(log_in(&cluster, user, "secret-typo").is_err());
        expect_line(&cluster, NODE, logged, r#"protocol="redis" action="login" outcome="denied""#)?;
    }
    let log = audit_log(&cluster, NODE)?;
    ensure!(["secret-", "password-of", "PRIVATE KEY"].into_iter().all(|secret| !log.contains(secret)), "{log}");
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn recovery_calls_need_an_admin_and_a_denied_replace_changes_nothing() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node().secured())?;
    let app = cluster.add_user("app", json!([{"prefix": "", "access": "ReadWrite"}]))?;
    let channel = cluster.channel_as(cluster.kv(NODE)?, &app)?;
    let (mut cuts, mut recovery) = (CutsClient::new(channel.clone()), RecoveryClient::new(channel.clone()));
    for (action, error) in [
        ("Cuts/ReadChanges", cuts.read_changes(v1::ReadChangesRequest::default()).await.err()),
        ("Restores/DeleteKeys", RestoresClient::new(channel).delete_keys(v1::DeleteKeysRequest::default()).await.err()),
        ("Recovery/FenceNodes", recovery.fence_nodes(v1::RecoveryFence::default()).await.err()),
    ] {
        assert_eq!(error.map(|status| status.code()), Some(Code::PermissionDenied), "{action}");
        expect_line(&cluster, NODE, "app", &format!(r#"action="{action}" outcome="denied""#))?;
    }

    let (client, directory) = (cluster.client().await?, tempfile::tempdir()?);
    let url = format!("file://{}", directory.path().display());
    let run_as = |user: &str, arguments: &[&str]| {
        let mut command = cluster.thermoctl(arguments);
        command.args(["--user", user]).env("THERMOCLINE_PASSWORD", password(user));
        let output = command.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    };
    client.put("k/1", "old").await?;
    cluster.apply("StorageUser", "app", json!({"admin": true, "deny": ["RangeDelete"]}))?;
    until("the new admin takes a backup", || run_as("app", &["backup", &url]))?;
    expect_line(&cluster, NODE, "app", r#"action="Cuts/TakeCut" outcome="ok""#)?;
    client.put("k/1", "new").await?;
    let refusal = run_as("app", &["restore", &url, "--replace", "--yes"]).unwrap_err();
    ensure!(refusal.to_string().contains("denies RangeDelete"), "{refusal}");
    ensure!(client.get("k/1").await?.is_some_and(|record| record.value == "new"));
    // An unfinished restore would block it.
    run_as("app", &["backup", &url])?;

    run_as(ADMIN, &["restore", &url, "--prefix", "k/", "--replace", "--yes"])?;
    expect_line(
        &cluster,
        NODE,
        ADMIN,
        r#"action="Restores/DeleteKeys" resource="keys with the prefix 'k/'" outcome="ok""#,
    )?;
    cluster.finish()
}
