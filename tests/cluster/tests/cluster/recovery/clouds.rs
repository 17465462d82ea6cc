//! Object Lock, web identity and edge autoscaling, through the built programs. The backup crate tests S3's refusals against mocks.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_client::KeyRange;
use thermocline_harness::{CLUSTER, Cluster, Edge, NODES, S3, Spec, until};
use thermocline_proto::{v1, watch::WatchClient};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const TOKEN: &str = "projected-token";

/// Sends a signed request to the server, and returns the response.
fn curl(s3: &S3, path: &str, arguments: &[&str]) -> Result<String> {
    let [(_, endpoint), (_, key_id), (_, secret_key)] = s3.environment();
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{key_id}:{secret_key}")]);
    curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(arguments).arg(format!("{endpoint}/{path}"));
    let output = curl.output().context("cannot run curl")?;
    ensure!(output.status.success(), "{path}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_a_default_retention_takes_backups_deletes_and_restores() -> Result<()> {
    const URL: &str = "s3://locked";
    const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
        <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let s3 = S3::start()?;
    curl(&s3, "locked", &["-X", "PUT", "-H", "x-amz-bucket-object-lock-enabled: true"])?;
    curl(&s3, "locked?object-lock=", &["-X", "PUT", "--data", RETENTION])?;
    let cluster = Cluster::start(s3.configure(Spec::default().single_node()))?;
    let client = cluster.client().await?;
    client.put("key", "saved").await?;
    cluster.run(&["backup", URL, "--name", "first"])?;
    cluster.run(&["backup", URL, "--name", "first", "--delete"])?;
    // Its objects are now behind delete markers, so they cannot be reused.
    cluster.run(&["backup", URL, "--name", "second"])?;

    // Unlike AWS, MinIO would also accept an upload without a checksum.
    let headers = curl(&s3, "locked/backups/second.json", &["--head", "-H", "x-amz-checksum-mode: ENABLED"])?;
    let headers = headers.to_lowercase();
    ensure!(headers.contains("lock-mode: compliance") && headers.contains("x-amz-checksum-sha256"), "{headers}");

    client.put("key", "damaged").await?;
    cluster.run(&["restore", URL, "--replace", "--yes"])?;
    assert_eq!(client.get("key").await?.context("the key is missing")?.value, "saved");
    cluster.finish()
}

/// Starts an STS that exchanges [`TOKEN`] for the server's keys, and returns its URL.
async fn mock_sts(s3: &S3) -> Result<String> {
    let [_, (_, key_id), (_, secret_key)] = s3.environment();
    let credentials = format!(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
         <AccessKeyId>{key_id}</AccessKeyId><SecretAccessKey>{secret_key}</SecretAccessKey>\
         <SessionToken></SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>\
         </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
    );
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await? > 2 {}
            let (status, body) = if head.contains(TOKEN) {
                (200, credentials.as_str())
            } else {
                (400, "<Code>InvalidIdentityToken</Code>")
            };
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            stream.write_all(format!("HTTP/1.1 {status} Mock\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
        }
        anyhow::Ok(())
    });
    Ok(url)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_controller_and_thermoctl_back_up_with_a_web_identity() -> Result<()> {
    let (s3, token) = (S3::start()?, tempfile::NamedTempFile::new()?);
    std::fs::write(token.path(), TOKEN)?;
    let spec = Spec::default()
        .single_node()
        .env("AWS_ACCESS_KEY_ID", "")
        .env("AWS_ENDPOINT_URL", &s3.endpoint())
        .env("AWS_ENDPOINT_URL_STS", &mock_sts(&s3).await?)
        .env("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backups")
        .env("AWS_WEB_IDENTITY_TOKEN_FILE", &token.path().to_string_lossy());
    let cluster = Cluster::start(spec)?;
    cluster.client().await?.put("key", "value").await?;
    cluster.run(&["backup", S3::URL, "--name", "by-hand"])?;
    let destination = json!({"url": S3::URL, "endpoint": s3.endpoint()});
    cluster.apply("Backup", "declared", json!({"cluster": CLUSTER, "destination": destination}))?;
    until("the Backup is complete", || cluster.run(&["backup", S3::URL, "--name", "declared", "--verify"]))?;

    std::fs::write(token.path(), "revoked")?;
    let output = cluster.thermoctl(&["backup", S3::URL, "--list"]).output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && message.contains("InvalidIdentityToken"), "{output:?}");

    let help = cluster.thermoctl(&["backup", "--help"]).env("AWS_DEFAULT_REGION", "eu-north-1").output()?;
    ensure!(String::from_utf8_lossy(&help.stdout).contains("eu-north-1]"), "{help:?}");
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_moves_to_a_new_edge_without_a_failed_call_or_a_broken_watch() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node())?;
    let upstream = [cluster.kv(NODES[0])?];
    let (old, new) = (Edge::start(&cluster, &upstream, "16Mi")?, Edge::start(&cluster, &upstream, "16Mi")?);
    let service = thermocline_faults::Link::open((old.kv.ip(), 0).into(), old.kv).await?;
    // The generated client does not resume, so a break would show.
    let request = v1::WatchRequest { start: "watched".into(), ..Default::default() };
    let channel = cluster.channel(service.address())?;
    // Released clients have the user agent of this channel. Beside the watch, a GOAWAY would fail its next call.
    let (mut watcher, mut plain) = (WatchClient::new(channel.clone()), v1::kv_client::KvClient::new(channel));
    let mut watch = watcher.watch(request).await?.into_inner();
    let client = cluster.client_of(service.address()).await?;
    client.put("busy", "first").await?;

    let unused = KeyRange::new("c", "d")?;
    service.redirect(new.kv);
    let past_every_age = Instant::now() + Duration::from_secs(95);
    while Instant::now() < past_every_age {
        // A range delete is repeated only if it was certainly not sent.
        tokio::try_join!(client.put("busy", "again"), client.delete_range(&unused))?;
        plain.get(v1::GetRequest { key: "busy".into(), ..Default::default() }).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    client.put("watched", "last").await?;
    ensure!(new.metric(r#"thermocline_connections{listener="kv"}"#)? > 0.0, "the client stayed with the old edge");
    let delivery = async {
        while watch.message().await?.context("the watch has ended")?.events.is_empty() {}
        anyhow::Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), delivery).await??;
    cluster.finish()
}
