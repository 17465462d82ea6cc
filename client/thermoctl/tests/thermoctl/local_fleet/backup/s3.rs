//! A MinIO server on loopback, with one bucket.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ObjectMeta, ObjectStore};
use thermocline_security::authority::Authority;

use super::*;

pub const URL: &str = "s3://backups/demo";
pub const KEY_ID: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";

pub struct S3 {
    directory: tempfile::TempDir,
    address: SocketAddr,
    /// The CA of its certificate, if it serves HTTPS.
    ca: Option<String>,
    server: Option<Child>,
}

impl S3 {
    /// It listens on the cluster's own address, where no other test takes its port during an outage.
    pub fn beside(fleet: &Fleet, https: bool) -> Self {
        let address = TcpListener::bind((fleet.address.as_str(), 0)).unwrap().local_addr().unwrap();
        let mut s3 = Self { directory: tempfile::tempdir().unwrap(), address, ca: None, server: None };
        std::fs::create_dir_all(s3.path("data/backups")).unwrap();
        if https {
            let (now, names) = (std::time::UNIX_EPOCH.elapsed().unwrap(), [fleet.address.clone()]);
            let issued = Authority::generate(now).unwrap().issue(&names, now, Duration::from_hours(24)).unwrap();
            for (file, content) in [("public.crt", &issued.chain), ("private.key", &issued.key), ("ca.crt", &issued.ca)]
            {
                std::fs::write(s3.path(file), content).unwrap();
            }
            s3.ca = Some(issued.ca);
        }
        s3.start();
        s3
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    fn endpoint(&self) -> String {
        format!("{}://{}", if self.ca.is_some() { "https" } else { "http" }, self.address)
    }

    /// Clients retry until it serves.
    pub fn start(&mut self) {
        let installed = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/s3-server")).output().unwrap();
        assert!(installed.status.success(), "{}", text(&installed.stderr));
        let mut command = Command::new(text(&installed.stdout).trim());
        command.args(["server", "--quiet", "--certs-dir", ".", "--address", &self.address.to_string(), "data"]);
        command.env_clear().env("HOME", self.directory.path()).current_dir(&self.directory).stdout(Stdio::null());
        command.envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        self.server = Some(command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]).spawn().unwrap());
    }

    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }

    pub fn destination(&self) -> Value {
        json!({"url": URL, "endpoint": self.endpoint(), "credentialsSecretRef": {"name": "s3"}})
    }

    pub fn secret(&self) -> Value {
        let mut data = json!({"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET_KEY});
        if let Some(ca) = &self.ca {
            data["ca.crt"] = json!(ca);
        }
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": data})
    }

    /// Runs `thermoctl` on this server's repository.
    pub fn run(&self, fleet: &Fleet, arguments: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thermoctl"));
        command.env_clear().env("THERMOCLINE_HOME", fleet.home()).env("AWS_ENDPOINT_URL", self.endpoint());
        command.envs([("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        command.envs(self.ca.as_ref().map(|_| ("AWS_CA_BUNDLE", self.path("ca.crt"))));
        command.args(arguments).args([URL, "-o", "json"]).output().unwrap()
    }

    pub fn ok(&self, fleet: &Fleet, arguments: &[&str]) -> Value {
        let output = self.run(fleet, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    pub fn assert_fails(&self, fleet: &Fleet, arguments: &[&str], expected: &str) {
        let output = self.run(fleet, arguments);
        assert!(output.status.code() == Some(1) && text(&output.stderr).contains(expected), "{expected}: {output:?}");
    }

    /// The names of the complete backups.
    pub fn listed(&self, fleet: &Fleet) -> Vec<String> {
        let backups = self.ok(fleet, &["backup", "--list"]);
        backups.as_array().unwrap().iter().map(|backup| backup["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Direct access, to a server without HTTPS.
    pub fn bucket(&self) -> AmazonS3 {
        #[allow(deprecated, reason = "ring is the only provider in the workspace")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let builder = AmazonS3Builder::new().with_endpoint(self.endpoint()).with_allow_http(true);
        builder
            .with_bucket_name("backups")
            .with_access_key_id(KEY_ID)
            .with_secret_access_key(SECRET_KEY)
            .build()
            .unwrap()
    }

    pub async fn objects(&self) -> Vec<ObjectMeta> {
        self.bucket().list(None).try_collect().await.unwrap()
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.kill();
    }
}
