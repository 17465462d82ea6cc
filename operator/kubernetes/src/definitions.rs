//! Brings the definitions of our kinds to the API server, before a release is installed or upgraded (ADR 0016).
//!
//! Contract: one of a newer chart stays, for an older one would take fields out of the objects that are there.

use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use semver::Version;

use crate::names::MANAGER;

/// On a definition, the version of the chart that it came with.
const CHART_VERSION: &str = "thermocline.dev/chart-version";
const LOOK: Duration = Duration::from_millis(100);
/// So often it is looked whether a kind is served.
const LOOKS: u32 = 600;

/// Why a kind is not defined.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    /// Its file cannot be read.
    #[error("read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// Its file holds no object.
    #[error("parse {}", .0.display())]
    Parse(PathBuf, #[source] serde_yaml::Error),
    /// The API server does not take it.
    #[error("apply the definition {0}")]
    Apply(String, #[source] Box<kube::Error>),
    /// The API server takes it, and does not serve it.
    #[error("{0} is not established: `kubectl describe crd {0}` says why")]
    NotEstablished(String),
}

/// Applies the definition in a file as one of the chart of this version, and waits until its kind is served.
///
/// # Errors
/// That it cannot be read or applied; also that somebody else changed it meanwhile.
pub async fn define(client: Client, file: &Path, version: &Version) -> Result<(), DefinitionError> {
    let text = std::fs::read_to_string(file).map_err(|source| DefinitionError::Read(file.into(), source))?;
    let mut definition: DynamicObject =
        serde_yaml::from_str(&text).map_err(|source| DefinitionError::Parse(file.into(), source))?;
    let name = definition.name_any();
    let failed = |source| DefinitionError::Apply(name.clone(), Box::new(source));
    let api = Api::<DynamicObject>::all_with(client, &ApiResource::erase::<CustomResourceDefinition>(&()));
    let installed = api.get_opt(&name).await.map_err(failed)?;
    if let Some(newer) = installed.as_ref().and_then(chart_version).filter(|installed| installed > version) {
        tracing::info!(name, %newer, "the definition of a newer chart stays");
        return Ok(());
    }
    // Only over the one that was compared.
    definition.metadata.resource_version = installed.and_then(|installed| installed.metadata.resource_version);
    definition.annotations_mut().insert(CHART_VERSION.to_owned(), version.to_string());
    api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&definition)).await.map_err(failed)?;
    for _ in 0..LOOKS {
        if is_established(&api.get(&name).await.map_err(failed)?) {
            tracing::info!(name, %version, "defined");
            return Ok(());
        }
        tokio::time::sleep(LOOK).await;
    }
    Err(DefinitionError::NotEstablished(name))
}

/// Without what follows a `+`: Flux puts a commit there, which says nothing of age.
fn chart_version(definition: &DynamicObject) -> Option<Version> {
    definition.annotations().get(CHART_VERSION)?.split('+').next()?.parse().ok()
}

fn is_established(definition: &DynamicObject) -> bool {
    let mut conditions = definition.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}
