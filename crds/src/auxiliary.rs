//! The kinds beside those of [`Kind`](crate::Kind) and [`Object`](crate::Object), which are exhaustive enums and cannot grow.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::CustomResourceExt;
use kube::core::ApiResource;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::v1alpha1::{Backup, BackupSchedule, StorageUser};

/// Each kind is a custom resource with `spec.cluster`.
macro_rules! auxiliary_kinds {
    ($($kind:ident),+) => {
        /// The kind of an [`Auxiliary`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum AuxiliaryKind {
            $(#[doc = concat!("The kind of a [`", stringify!($kind), "`].")] $kind,)+
        }

        impl AuxiliaryKind {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// As a manifest writes it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$kind => stringify!($kind),)+ }
            }

            /// Its place in the Kubernetes API.
            #[must_use]
            pub fn resource(self) -> ApiResource {
                match self { $(Self::$kind => $kind::api_resource(),)+ }
            }

            fn short_names(self) -> &'static [&'static str] {
                match self { $(Self::$kind => $kind::shortnames(),)+ }
            }

            pub(crate) fn definition(self) -> CustomResourceDefinition {
                match self { $(Self::$kind => $kind::crd(),)+ }
            }

            fn parse(self, value: Value) -> serde_json::Result<Auxiliary> {
                match self { $(Self::$kind => serde_json::from_value(value).map(Auxiliary::$kind),)+ }
            }
        }

        /// An object that belongs to a cluster, but does not determine its nodes or its data placement.
        #[derive(Debug, Clone, PartialEq, Serialize)]
        #[serde(untagged)]
        #[non_exhaustive]
        pub enum Auxiliary {
            $(#[doc = concat!("A [`", stringify!($kind), "`].")] $kind(Box<$kind>),)+
        }

        impl Auxiliary {
            /// Its kind.
            #[must_use]
            pub const fn kind(&self) -> AuxiliaryKind {
                match self { $(Self::$kind(_) => AuxiliaryKind::$kind,)+ }
            }

            /// Its metadata.
            #[must_use]
            pub fn metadata(&self) -> &ObjectMeta {
                match self { $(Self::$kind(object) => &object.metadata,)+ }
            }

            /// The name of its StorageCluster.
            #[must_use]
            pub fn cluster(&self) -> &str {
                match self { $(Self::$kind(object) => &object.spec.cluster,)+ }
            }
        }

        $(impl From<$kind> for Auxiliary {
            fn from(object: $kind) -> Self {
                Self::$kind(Box::new(object))
            }
        })+
    };
}

auxiliary_kinds!(StorageUser, Backup, BackupSchedule);

impl AuxiliaryKind {
    /// The kind of a manifest's `kind`.
    #[must_use]
    pub fn from_manifest(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == text)
    }

    /// The kind for its singular, plural or short name, in any case.
    #[must_use]
    pub fn from_argument(text: &str) -> Option<Self> {
        let matches = |name: &&str| name.eq_ignore_ascii_case(text);
        let is_meant =
            |kind: &Self| [kind.as_str(), &kind.resource().plural].iter().chain(kind.short_names()).any(matches);
        Self::ALL.iter().copied().find(is_meant)
    }
}

impl std::fmt::Display for AuxiliaryKind {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl Auxiliary {
    /// Its name, or an empty string.
    #[must_use]
    pub fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }
}

impl<'de> Deserialize<'de> for Auxiliary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let kind = value["kind"].as_str().and_then(AuxiliaryKind::from_manifest);
        let kind = kind.ok_or_else(|| D::Error::custom(format!("the kind {} is not known", value["kind"])))?;
        kind.parse(value).map_err(D::Error::custom)
    }
}
