//! What a cluster declares for all of its pools.

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::{FieldError, Resources, ValidatedPool, pod_template};
use crate::quantity::ByteSize;

/// What every pool of a cluster has, unless it says otherwise.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PoolDefaults {
    /// Default compute resources of each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Default pod template, in the format of a StoragePool's `podTemplate`. The pool's template is merged over it.
    /// Kubernetes only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "pod_template::schema")]
    pub pod_template: Option<serde_json::Value>,
}

/// [`PoolDefaults`] that can be followed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ValidatedDefaults {
    memory_limit: Option<ByteSize>,
    pod_template: Option<Box<PodTemplateSpec>>,
}

impl ValidatedDefaults {
    /// A pool with what it does not say itself.
    #[must_use]
    pub fn under(&self, pool: ValidatedPool) -> ValidatedPool {
        let Self { memory_limit, mut pod_template } = self.clone();
        pod_template.merge_from(pool.pod_template);
        ValidatedPool { memory_limit: pool.memory_limit.or(memory_limit), pod_template, ..pool }
    }
}

impl TryFrom<&PoolDefaults> for ValidatedDefaults {
    type Error = FieldError;

    fn try_from(PoolDefaults { resources, pod_template }: &PoolDefaults) -> Result<Self, FieldError> {
        // They are read as a pool's are.
        let here = |error: FieldError| FieldError { field: error.field.replacen("spec", "spec.defaults", 1), ..error };
        Ok(Self {
            memory_limit: resources.as_ref().map_or(Ok(None), Resources::memory_limit).map_err(here)?,
            pod_template: pod_template.as_ref().map(pod_template::parse).transpose().map_err(here)?.map(Box::new),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::unwrap_in_result)]
mod tests {
    use super::*;
    use crate::v1alpha1::StoragePool;

    fn defaults(text: &str) -> Result<ValidatedDefaults, FieldError> {
        ValidatedDefaults::try_from(&serde_yaml::from_str::<PoolDefaults>(text).unwrap())
    }

    fn pool(fields: &str) -> ValidatedPool {
        let spec = serde_yaml::from_str(&format!("{{cluster: demo, tiers: [{{name: hot}}], {fields}}}")).unwrap();
        ValidatedPool::try_from(&StoragePool::new("main", spec)).unwrap()
    }

    #[test]
    fn a_pool_has_what_it_says_and_of_the_defaults_the_rest() {
        let says = |memory, labels| {
            format!("resources: {{limits: {{memory: {memory}}}}}, podTemplate: {{metadata: {{labels: {{{labels}}}}}}}")
        };
        let for_all = says("1Gi", "team: a, site: b");
        let defaults = defaults(&format!("{{{for_all}}}")).unwrap();
        assert_eq!(defaults.under(pool("")), pool(&for_all));
        assert_eq!(defaults.under(pool(&says("2Gi", "team: c"))), pool(&says("2Gi", "team: c, site: b")));
    }

    #[test]
    fn a_wrong_field_is_named_where_it_stands() {
        let error = defaults("{podTemplate: {spek: 1}}").unwrap_err();
        assert_eq!(error.field, "spec.defaults.podTemplate.spek");
    }
}
