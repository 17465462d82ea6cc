//! Logins over gRPC and Redis, on Active nodes and an edge.

use super::*;
use crate::redis_port::tls;

const SECRET: &str = "c2VjcmV0\n";

/// Logs in on a new connection.
async fn log_in(cluster: &Cluster, node: &str, password: &str) -> Result<tonic::Result<()>> {
    let mut kv = KvClient::new(connect(cluster.kv(node)?, &anonymous(cluster).with_login("shop", password))?);
    Ok(kv.route(v1::RouteRequest::default()).await.map(drop))
}

async fn the_exact_bytes_of_the_secret_are_accepted(cluster: &Cluster) -> Result<()> {
    for password in [SECRET, SECRET.trim_end()] {
        for node in NODES.into_iter().chain([EDGE]) {
            log_in(cluster, node, password).await?.with_context(|| format!("{password:?} at {node}"))?;
        }
        let (auth, hello) = (format!("AUTH shop {password}"), format!("HELLO 2 AUTH shop {password}"));
        tls(cluster, NODES[0])?.check(&[(&auth, "OK"), (&hello, "server redis")])?;
    }
    Ok(())
}

async fn an_old_password_blocks_no_right_login(cluster: &Cluster) -> Result<()> {
    let right = SECRET.trim_end();
    for round in 0..25 {
        tls(cluster, NODES[1])?.check(&[("AUTH shop old", "WRONGPASS")])?;
        tls(cluster, NODES[1])?.check(&[(&format!("AUTH shop {right}"), "OK")])?;
        for node in [NODES[1], EDGE] {
            ensure!(code(log_in(cluster, node, "old").await?) == Code::Unauthenticated);
            log_in(cluster, node, right).await?.with_context(|| format!("login {round} at {node}"))?;
        }
    }
    Ok(())
}

async fn different_guesses_are_throttled(cluster: &Cluster) -> Result<()> {
    let guesses = Vec::from_iter((0..20).map(|guess| format!("guess-{guess}")));
    let refusals = futures::future::try_join_all(guesses.iter().map(|guess| log_in(cluster, NODES[2], guess))).await?;
    let is_throttled =
        |refusal: &&tonic::Result<()>| refusal.as_ref().is_err_and(|status| status.message().contains("too many"));
    ensure!(refusals.iter().all(Result::is_err) && refusals.iter().filter(is_throttled).count() >= 10, "{refusals:?}");
    Ok(())
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn right_passwords_work_and_only_guesses_are_throttled() -> Result<()> {
    let cluster = Cluster::start(with_edge().redis())?;
    apply_secret(&cluster, "shop", &json!({"password": SECRET}))?;
    cluster.apply("StorageUser", "shop", json!({"passwordSecretRef": {"name": "shop"}}))?;
    // Every node gets the users in one bundle, so a later user shows that `shop` has arrived.
    cluster.add_user("later", json!([]))?;
    let outcomes = [
        the_exact_bytes_of_the_secret_are_accepted(&cluster).await,
        an_old_password_blocks_no_right_login(&cluster).await,
        different_guesses_are_throttled(&cluster).await,
    ];
    let failures = Vec::from_iter(outcomes.into_iter().filter_map(|outcome| Some(format!("{:#}", outcome.err()?))));
    ensure!(failures.is_empty(), "{failures:#?}");
    cluster.finish()
}
