//! TLS and users in a local cluster.

mod methods;
mod rollout;
mod users;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::json;
use thermocline_client::{Client, Credentials, Error, Options};
use thermocline_harness::{manifest, password, secret, until};
use tonic::Code;

use super::quickstart::*;

const SECURED: &str = "\nspec:\n  tls: {mode: Generated}\n  auth: {required: true}\n";

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap()
}

fn code<T>(outcome: Result<T, Error>) -> Code {
    match outcome {
        Ok(_) => Code::Ok,
        Err(Error::Refused { source, .. }) => source.code(),
        Err(other) => panic!("{other:?}"),
    }
}

impl Fleet {
    /// A cluster with the users `alice`, `bob` and `root`.
    fn secured() -> Self {
        let fleet = Self::new();
        let manifests = fleet.manifests("cluster.yaml", "\nspec:\n", SECURED);
        fleet.up_from(&manifests).unwrap();
        for user in ["alice", "bob", "root"] {
            fleet.declare_user(user);
        }
        fleet.wait_for_reason("tcu/root", "Ready", "Enforced");
        fleet
    }

    /// The user may write under `NAME/` and read under `shared/`. `root` is an admin.
    fn declare_user(&self, name: &str) {
        let permissions =
            json!([{"prefix": format!("{name}/"), "access": "ReadWrite"}, {"prefix": "shared/", "access": "Read"}]);
        let spec = json!({"cluster": "demo", "passwordSecretRef": {"name": name}, "permissions": permissions, "admin": name == "root"});
        let password = secret(name, &json!({"password": password(name) + "\n"}));
        self.apply_manifests(&(password + &manifest("StorageUser", name, &spec))).unwrap();
    }

    fn wait_for_reason(&self, object: &str, about: &str, reason: &str) {
        until(&format!("{about} of {object} is {reason}"), || {
            let object = self.get(&[object]);
            let mut conditions = object["status"]["conditions"].as_array()?.iter();
            conditions.any(|one| one["type"] == about && one["reason"] == reason).then_some(())
        });
    }

    fn secret_file(&self, path: &str) -> PathBuf {
        self.layout().secrets().join(path)
    }

    fn anonymous(&self) -> Credentials {
        Credentials::default().with_ca_file(self.secret_file("demo-client-ca/ca.crt")).with_server_name("localhost")
    }

    fn login(&self, user: &str) -> Credentials {
        self.anonymous().with_login(user, password(user))
    }

    async fn connect_with(&self, credentials: &Credentials) -> Result<Client, Error> {
        let options = Options { timeout: Duration::from_secs(60), ..Options::default() };
        Client::connect_with(self.endpoints().unwrap(), options, credentials).await
    }
}
