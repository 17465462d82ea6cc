//! The API of `thermocline.dev/v1alpha1`: types, generated schemas, and validation without an API server.
//!
//! # Shape
//!
//! - [`v1alpha1`]: the kinds. `StorageTierSpec` and so on are what a manifest says, with the schema's defaults filled in;
//!   `ValidatedTier` and so on are the same with every text parsed, reached by `TryFrom<&StorageTier>` (tiers and pools need
//!   their metadata) or `TryFrom<&MigrationPolicySpec>` and the like.
//! - [`Object`], [`Kind`], [`Validated`]: one object of any kind; `from_json`, `from_yaml`, `to_json`, `to_yaml`, `validated`.
//! - [`Auxiliary`], [`Extended`]: the kinds and `spec` fields that those exhaustive types cannot hold.
//! - [`validate`]: [`validate::manifest`] reads YAML and JSON manifests, [`validate::update`] judges a change,
//!   [`validate::set`] judges what objects say about each other, [`validate::part`] where there may be more of them. They
//!   evaluate the generated schemas and their CEL rules.
//! - [`generate`]: the CustomResourceDefinitions, their files, and whether the committed ones differ. [`mod@reference`]: the same for people.
//! - [`names`], [`quantity`], [`time_of_day`], [`time_span`]: parsed newtypes. [`condition`], [`reasons`]: how status is told.
//!
//! It depends only on `thermocline-notation` within the workspace, and on no Kubernetes client.
//!
//! ```
//! use thermocline_crds::{Validated, validate};
//! let text = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {name: hot},
//!              spec: {cluster: demo, rank: 0, medium: NVMe, size: 1Gi}}";
//! let located = validate::manifest(text).map_err(|violations| violations[0].to_string())?;
//! let Validated::StorageTier(tier) = located[0].object.validated().map_err(|error| error.to_string())? else {
//!     return Err("not a tier".to_owned());
//! };
//! assert_eq!((tier.size.bytes(), tier.high_percent), (1 << 30, 85));
//! # Ok::<(), String>(())
//! ```

mod auxiliary;
pub mod condition;
mod documented;
mod extended;
pub mod generate;
pub mod names;
mod object;
pub mod quantity;
pub mod reasons;
pub mod reference;
mod schema;
pub mod time_of_day;
pub mod time_span;
pub mod v1alpha1;
pub mod validate;

pub use auxiliary::{Auxiliary, AuxiliaryKind};
pub use extended::{Extended, Extensible};
pub use object::{Kind, Object, ObjectError, Validated};
pub use thermocline_notation as notation;
