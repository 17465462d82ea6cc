//! The users of a secured cluster.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use thermocline_client::Credentials;

use crate::{CLUSTER, Cluster, secret, until};

/// The user with all rights.
pub const ADMIN: &str = "root";

/// The password of a test user.
#[must_use]
pub fn password(user: &str) -> String {
    format!("password-of-{user}")
}

impl Cluster {
    /// Those of [`ADMIN`] in a secured cluster, and otherwise none.
    pub fn credentials(&self) -> Result<Credentials> {
        if self.is_secured { self.login(ADMIN) } else { Ok(Credentials::default()) }
    }

    /// Creates a user with these `spec.permissions`, and waits until the nodes know it.
    pub fn add_user(&self, name: &str, permissions: Value) -> Result<Credentials> {
        self.create_user(name, json!({"permissions": permissions}))
    }

    /// The CA certificate for clients. The server name is `localhost`.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.security_directory().join("ca.crt")
    }

    /// The nodes' certificate and access policy.
    #[must_use]
    pub fn security_directory(&self) -> PathBuf {
        self.site.state().join(format!("secrets/{CLUSTER}-security"))
    }

    pub(crate) fn add_admin(&self) -> Result<Credentials> {
        self.create_user(ADMIN, json!({"admin": true}))
    }

    fn create_user(&self, name: &str, mut spec: Value) -> Result<Credentials> {
        self.apply_manifests(&secret(name, &json!({"password": password(name)})))?;
        spec["passwordSecretRef"] = json!({"name": name});
        self.apply("StorageUser", name, spec)?;
        until("the user is enforced", || {
            let user = self.run(&["get", "storageuser", name])?;
            let mut conditions = user["status"]["conditions"].as_array().into_iter().flatten();
            ensure!(conditions.any(|condition| condition["reason"] == "Enforced"), "{user}");
            Ok(())
        })?;
        self.login(name)
    }

    fn login(&self, user: &str) -> Result<Credentials> {
        ensure!(self.ca_file().is_file(), "the cluster has no CA certificate");
        let trusting = Credentials::default().with_ca_file(self.ca_file()).with_server_name("localhost");
        Ok(trusting.with_login(user, password(user)))
    }
}
