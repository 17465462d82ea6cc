//! Reads Secrets by name. Watching them would need the permission to list every Secret, and the memory for them.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use thermocline_security::Files;
use tokio::time::Instant;

use super::{HomeError, KubernetesHome, failed};

/// Just under the interval of an idle cluster's reconciliations, so that each of those reads again.
const MAX_AGE: Duration = Duration::from_secs(4);

/// The Secrets that were read or written recently, including those found missing.
#[derive(Default)]
pub(super) struct RecentSecrets(Mutex<BTreeMap<String, (Instant, Option<Files>)>>);

impl RecentSecrets {
    fn get(&self, name: &str) -> Option<Option<Files>> {
        let mut recent = self.0.lock();
        recent.retain(|_, (at, _)| at.elapsed() < MAX_AGE);
        recent.get(name).map(|(_, files)| files.clone())
    }

    fn insert(&self, name: &str, files: Option<Files>) {
        self.0.lock().insert(name.to_owned(), (Instant::now(), files));
    }
}

impl KubernetesHome {
    pub(super) async fn read_secret(&self, name: &str) -> Result<Option<Files>, HomeError> {
        if let Some(recent) = self.secrets.get(name) {
            return Ok(recent);
        }
        let secret = self.api::<Secret>().get_opt(name).await.map_err(failed("read Secret", name))?;
        let files: Option<Files> =
            secret.map(|secret| secret.data.into_iter().flatten().map(|(key, content)| (key, content.0)).collect());
        self.secrets.insert(name, files.clone());
        Ok(files)
    }

    pub(super) async fn apply_secret(&self, name: &str, files: &Files) -> Result<(), HomeError> {
        let data = Some(files.iter().map(|(key, content)| (key.clone(), ByteString(content.clone()))).collect());
        let secret = Secret { metadata: self.owner().metadata(name.to_owned(), None), data, ..Secret::default() };
        self.may_make(&secret).await?;
        self.put(&secret).await?;
        self.secrets.insert(name, Some(files.clone()));
        Ok(())
    }
}
