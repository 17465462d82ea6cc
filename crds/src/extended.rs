//! Adds `spec` and `status` fields to a released kind, whose Rust type is exhaustive.
//!
//! In manifests and on the API server they are ordinary fields. In memory they are JSON in an annotation, which is never written out.

use std::borrow::Cow;
use std::ops::Deref;

use k8s_openapi::DeepMerge;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion, JSONSchemaProps,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::schema::{OptionalEnum, StructuralSchemaRewriter};
use kube::{CustomResourceExt, Resource, ResourceExt};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::v1alpha1::{
    ClusterExtensions, MigrationPolicy, PolicyExtensions, PoolExtensions, StorageCluster, StoragePool,
};

/// It has a blank, so no API server accepts it as a real annotation.
const ANNOTATION: &str = "spec extensions";
const STATUS_ANNOTATION: &str = "status extensions";

/// A kind whose `spec` has more fields than its Rust type.
pub trait Extensible: Resource<DynamicType = ()> + Clone + Serialize + DeserializeOwned {
    /// The further fields.
    type Extensions: Default + PartialEq + Serialize + DeserializeOwned + JsonSchema;

    /// The names of the further fields of `status`.
    #[doc(hidden)]
    const STATUS_FIELDS: &'static [&'static str] = &[];

    /// The further fields of an object that was read as an [`Extended`] or an [`Object`](crate::Object).
    fn extensions(&self) -> Self::Extensions {
        self.annotations().get(ANNOTATION).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

impl Extensible for StorageCluster {
    type Extensions = ClusterExtensions;
}

impl Extensible for StoragePool {
    type Extensions = PoolExtensions;
}

impl Extensible for MigrationPolicy {
    type Extensions = PolicyExtensions;

    const STATUS_FIELDS: &'static [&'static str] = &["prefixes"];
}

/// An object that keeps its further fields when it is read and written.
#[derive(Debug, Clone, PartialEq)]
pub struct Extended<K>(K);

impl<K> Extended<K> {
    /// The object, on which [`Extensible::extensions`] works.
    pub fn into_inner(self) -> K {
        self.0
    }
}

impl<K: Extensible> From<K> for Extended<K> {
    fn from(object: K) -> Self {
        Self(object)
    }
}

impl<K> Deref for Extended<K> {
    type Target = K;

    fn deref(&self) -> &K {
        &self.0
    }
}

/// The further fields of an object's `status`.
pub(crate) fn status<T: DeserializeOwned + Default>(metadata: &ObjectMeta) -> T {
    let json = metadata.annotations.as_ref().and_then(|all| all.get(STATUS_ANNOTATION));
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// Replaces the further fields of an object's `status`.
pub(crate) fn set_status(metadata: &mut ObjectMeta, fields: &Value) {
    strip(metadata, STATUS_ANNOTATION);
    if fields.as_object().is_some_and(|fields| !fields.is_empty()) {
        metadata.annotations.get_or_insert_default().insert(STATUS_ANNOTATION.to_owned(), fields.to_string());
    }
}

fn strip(metadata: &mut ObjectMeta, annotation: &str) -> Option<String> {
    let json = metadata.annotations.as_mut()?.remove(annotation)?;
    metadata.annotations.take_if(|rest| rest.is_empty());
    Some(json)
}

impl<'de, K: Extensible> Deserialize<'de> for Extended<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let mut object = K::deserialize(&value).map_err(D::Error::custom)?;
        let extensions = K::Extensions::deserialize(&value["spec"]).map_err(D::Error::custom)?;
        let fields = K::STATUS_FIELDS.iter().filter_map(|name| Some((*name, value["status"].get(*name)?.clone())));
        set_status(object.meta_mut(), &fields.collect::<Value>());
        strip(object.meta_mut(), ANNOTATION);
        if extensions != K::Extensions::default() {
            let json = serde_json::to_string(&extensions).map_err(D::Error::custom)?;
            object.annotations_mut().insert(ANNOTATION.to_owned(), json);
        }
        Ok(Self(object))
    }
}

impl<K: Extensible> Serialize for Extended<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = self.0.clone();
        let added =
            [("spec", strip(object.meta_mut(), ANNOTATION)), ("status", strip(object.meta_mut(), STATUS_ANNOTATION))];
        if added.iter().all(|(_, json)| json.is_none()) {
            return object.serialize(serializer);
        }
        let mut value = serde_json::to_value(object).map_err(S::Error::custom)?;
        for (name, json) in added {
            if let (Some(part), Some(json)) = (value.get_mut(name), json) {
                part.merge_from(serde_json::from_str(&json).map_err(S::Error::custom)?);
            }
        }
        value.serialize(serializer)
    }
}

impl<K: Extensible> Resource for Extended<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind(unit: &()) -> Cow<'_, str> {
        K::kind(unit)
    }

    fn group(unit: &()) -> Cow<'_, str> {
        K::group(unit)
    }

    fn version(unit: &()) -> Cow<'_, str> {
        K::version(unit)
    }

    fn plural(unit: &()) -> Cow<'_, str> {
        K::plural(unit)
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
}

/// The CRD of a kind, with its further fields.
pub(crate) fn definition<K: Extensible + CustomResourceExt>() -> CustomResourceDefinition {
    let mut definition = K::crd();
    add_fields::<K::Extensions>(&mut definition, "spec");
    definition
}

/// Adds the fields of `T` to `spec` or `status`.
pub(crate) fn add_fields<T: JsonSchema>(definition: &mut CustomResourceDefinition, name: &str) {
    let settings = SchemaSettings::openapi3().with(|settings| settings.inline_subschemas = true);
    let generator = settings.with_transform(StructuralSchemaRewriter).with_transform(OptionalEnum).into_generator();
    // A schema that does not convert leaves its fields out of the committed CRD, which a test compares.
    let added: JSONSchemaProps =
        serde_json::from_value(generator.into_root_schema_for::<T>().to_value()).unwrap_or_default();
    let parts = definition.spec.versions.iter_mut().filter_map(|version| part(version, name));
    parts.for_each(|schema| extend(schema, added.clone()));
}

/// The schema of `spec` or `status`.
pub(crate) fn part<'a>(
    version: &'a mut CustomResourceDefinitionVersion,
    name: &str,
) -> Option<&'a mut JSONSchemaProps> {
    version.schema.as_mut()?.open_api_v3_schema.as_mut()?.properties.as_mut()?.get_mut(name)
}

/// Adds rules and fields to the schema of an object, and to the objects in it that both have.
fn extend(schema: &mut JSONSchemaProps, added: JSONSchemaProps) {
    if let Some(rules) = added.x_kubernetes_validations {
        schema.x_kubernetes_validations.get_or_insert_default().extend(rules);
    }
    let fields = schema.properties.get_or_insert_default();
    for (name, added) in added.properties.unwrap_or_default() {
        match fields.get_mut(&name) {
            Some(field) => extend(field, added),
            None => drop(fields.insert(name, added)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn further_fields_are_written_where_they_were_read() {
        let read = json!({"metadata": {"name": "demo"}, "spec": {"version": "0.1.0", "auth": {"required": true}}});
        let cluster: Extended<StorageCluster> = serde_json::from_value(read.clone()).unwrap();
        assert!(cluster.extensions().requires_login());
        let written = serde_json::to_value(cluster).unwrap();
        assert_eq!((&written["metadata"], &written["spec"]["auth"]), (&read["metadata"], &read["spec"]["auth"]));
    }
}
