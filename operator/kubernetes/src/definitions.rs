//! Brings the definitions of our kinds to the API server, before a release is installed or upgraded (ADR 0016).
//!
//! Contract: one of a newer chart stays, for an older one would take fields out of the objects that are there.

use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use semver::Version;
use serde_json::{Value, json};
use thermocline_crds::generate::definitions;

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
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// Its file holds no object.
    #[error("cannot parse {}", .0.display())]
    Parse(PathBuf, #[source] serde_yaml::Error),
    /// The API server does not take it.
    #[error("cannot apply CRD {0}")]
    Apply(String, #[source] Box<kube::Error>),
    /// The API server takes it, and does not serve it.
    #[error("CRD {0} is not established: see `kubectl describe crd {0}`")]
    NotEstablished(String),
    /// The API server does not show it.
    #[error("cannot read CRD {0}")]
    Get(String, #[source] Box<kube::Error>),
    /// It is older than this operator.
    #[error("CRD {0} has no field {1}: apply files/crds of this operator's chart, or set crds.install")]
    Outdated(String, String),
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
    let api = api(client);
    let installed = api.get_opt(&name).await.map_err(failed)?;
    if let Some(newer) = installed.as_ref().and_then(chart_version).filter(|installed| installed > version) {
        tracing::info!(name, %newer, "keeping the CRD of a newer chart");
        return Ok(());
    }
    // Only over the one that was compared.
    definition.metadata.resource_version = installed.and_then(|installed| installed.metadata.resource_version);
    definition.annotations_mut().insert(CHART_VERSION.to_owned(), version.to_string());
    api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&definition)).await.map_err(failed)?;
    for _ in 0..LOOKS {
        if is_established(&api.get(&name).await.map_err(failed)?) {
            tracing::info!(name, %version, "applied the CRD");
            return Ok(());
        }
        tokio::time::sleep(LOOK).await;
    }
    Err(DefinitionError::NotEstablished(name))
}

/// Checks that the API server has every field that this operator knows: it would drop the others in silence.
///
/// # Errors
/// The first one that is missing, or that a definition cannot be read.
pub async fn check_definitions(client: Client) -> Result<(), DefinitionError> {
    let api = api(client);
    for ours in definitions() {
        let name = ours.name_any();
        let served = api.get(&name).await.map_err(|source| DefinitionError::Get(name.clone(), Box::new(source)))?;
        for version in &ours.spec.versions {
            let mut versions = served.data["spec"]["versions"].as_array().into_iter().flatten();
            let served = versions.find(|served| served["name"] == version.name).unwrap_or(&Value::Null);
            if let Some(field) =
                missing(&json!(version.schema)["openAPIV3Schema"], &served["schema"]["openAPIV3Schema"])
            {
                return Err(DefinitionError::Outdated(name, field));
            }
        }
    }
    Ok(())
}

/// The way to the first field of one schema that another lacks.
fn missing(ours: &Value, served: &Value) -> Option<String> {
    let mut fields = ours["properties"].as_object().into_iter().flatten();
    let of_fields = fields.find_map(|(name, ours)| match served["properties"].get(name) {
        Some(served) => Some(format!(".{name}{}", missing(ours, served)?)),
        None => Some(format!(".{name}")),
    });
    of_fields.or_else(|| ["items", "additionalProperties"].iter().find_map(|of| missing(ours.get(of)?, &served[of])))
}

fn api(client: Client) -> Api<DynamicObject> {
    Api::all_with(client, &ApiResource::erase::<CustomResourceDefinition>(&()))
}

/// Without what follows a `+`: Flux puts a commit there, which says nothing of age.
fn chart_version(definition: &DynamicObject) -> Option<Version> {
    definition.annotations().get(CHART_VERSION)?.split('+').next()?.parse().ok()
}

fn is_established(definition: &DynamicObject) -> bool {
    let mut conditions = definition.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_schema_lacks_a_field_and_a_newer_one_none() {
        let of_tiers = |fields: Value| json!({"properties": {"tiers": {"items": {"properties": fields}}}});
        let (older, newer) = (of_tiers(json!({"name": {}})), of_tiers(json!({"name": {}, "size": {}})));
        assert_eq!([missing(&newer, &older), missing(&older, &newer)], [Some(".tiers.size".to_owned()), None]);
    }
}
