//! The repository on an S3 server, through `thermoctl` and directly.

use std::process::Output;

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ObjectMeta, ObjectStore};

use super::*;

/// Runs `thermoctl` on this server's repository.
pub fn try_on_repository(s3: &S3, fleet: &Fleet, arguments: &[&str]) -> Output {
    let mut command = fleet.command();
    command.env_clear().env("THERMOCLINE_HOME", fleet.site.state()).envs(s3.environment());
    command.envs(s3.ca_file().map(|file| ("AWS_CA_BUNDLE", file)));
    command.args(arguments).args([S3::URL, "-o", "json"]).output().unwrap()
}

pub fn on_repository(s3: &S3, fleet: &Fleet, arguments: &[&str]) -> Value {
    let output = try_on_repository(s3, fleet, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

pub fn assert_fails(s3: &S3, fleet: &Fleet, arguments: &[&str], expected: &str) {
    let output = try_on_repository(s3, fleet, arguments);
    assert!(output.status.code() == Some(1) && text(&output.stderr).contains(expected), "{expected}: {output:?}");
}

/// The names of the complete backups.
pub fn listed(s3: &S3, fleet: &Fleet) -> Vec<String> {
    let backups = on_repository(s3, fleet, &["backup", "--list"]);
    backups.as_array().unwrap().iter().map(|backup| backup["name"].as_str().unwrap().to_owned()).collect()
}

/// Direct access, to a server without HTTPS.
pub fn bucket(s3: &S3) -> AmazonS3 {
    #[allow(deprecated, reason = "ring is the only provider in the workspace")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let builder = AmazonS3Builder::new().with_endpoint(s3.endpoint()).with_allow_http(true);
    let builder = builder.with_access_key_id(S3::KEY_ID).with_secret_access_key(S3::SECRET_KEY);
    builder.with_bucket_name("backups").build().unwrap()
}

pub async fn objects(s3: &S3) -> Vec<ObjectMeta> {
    bucket(s3).list(None).try_collect().await.unwrap()
}
