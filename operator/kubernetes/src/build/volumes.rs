//! A volume for each tier of a node, and what becomes of it when something else is declared.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::ValidatedTier;
use thermocline_fleet::home::{NodeRun, Volume};

use super::quantity::bytes;
use super::{Owner, pruning};
use crate::names::{CLUSTER_ID_LABEL, NODE_LABEL, ROOT_LABEL, TIER_LABEL, claim, legacy_claim};

/// The PVC names of one node.
#[derive(Debug, Clone, Default)]
pub struct ClaimNames {
    /// The PVCs that exist, by tier.
    existing: BTreeMap<String, String>,
}

impl ClaimNames {
    /// Finds a node's PVCs among those of its cluster. If a tier has one under each name, the older one holds the data.
    pub fn of<'a>(node: &str, claims: impl IntoIterator<Item = &'a PersistentVolumeClaim>) -> Self {
        let mut claims: Vec<_> = claims.into_iter().collect();
        claims.sort_by_key(|found| Reverse(found.creation_timestamp()));
        let of_tier = |found: &PersistentVolumeClaim| {
            let (name, tier) = (found.name_any(), found.labels().get(TIER_LABEL)?);
            let is_ours = found.labels().get(NODE_LABEL)? == node;
            (is_ours && [claim(node, tier), legacy_claim(node, tier)].contains(&name)).then(|| (tier.clone(), name))
        };
        let mut existing = BTreeMap::new();
        existing.extend(claims.into_iter().filter_map(of_tier));
        Self { existing }
    }

    /// The name of a tier's PVC, if it exists.
    pub fn existing(&self, tier: &str) -> Option<&str> {
        self.existing.get(tier).map(String::as_str)
    }

    /// The name that a tier's PVC has or will get.
    pub fn name(&self, node: &str, tier: &str) -> String {
        self.existing(tier).map_or_else(|| claim(node, tier), ToOwned::to_owned)
    }
}

/// The claims of a node's volumes; the log is on that of `root_tier`. Those of an owner without a reference belong to nobody: data outlives the objects that declared it.
pub fn claims(
    owner: &Owner,
    run: &NodeRun,
    names: &ClaimNames,
    root_tier: &str,
    class: impl Fn(&str) -> Option<String>,
) -> Vec<PersistentVolumeClaim> {
    let id = run.config.shards.as_ref().map(|shards| shards.cluster_id.clone());
    let claim = |tier: &thermocline_node_config::TierConfig| {
        let mut metadata = owner.metadata(names.name(&run.name, &tier.name), Some(&run.name));
        metadata.annotations = Some(pruning::missing_annotations(&metadata));
        let own = metadata.labels.get_or_insert_default();
        own.insert(TIER_LABEL.to_owned(), tier.name.clone());
        own.extend(id.clone().map(|id| (CLUSTER_ID_LABEL.to_owned(), id)));
        // The log never moves: not to a faster tier that is added either.
        own.extend((tier.name == root_tier).then(|| (ROOT_LABEL.to_owned(), "true".to_owned())));
        let requests = Some([("storage".to_owned(), Quantity(tier.size.clone()))].into());
        let spec = Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: class(&tier.name),
            resources: Some(VolumeResourceRequirements { requests, ..VolumeResourceRequirements::default() }),
            ..PersistentVolumeClaimSpec::default()
        });
        PersistentVolumeClaim { metadata, spec, status: None }
    };
    run.config.tiers.iter().map(claim).collect()
}

/// What is to become of a volume, so that it is as its tier declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// Nothing: it is that, or more.
    Stays,
    /// It is given so much.
    Grows(ByteSize),
    /// Its claim, which has found no volume yet, is made anew.
    IsClaimedAnew,
    /// It can never be that: another node takes the place of the one that has it.
    IsReplaced(String),
}

/// What is to become of a claim's volume; `grows` says of a StorageClass whether its volumes can, and `None` where there is no such class.
pub fn fate(claim: &PersistentVolumeClaim, tier: &ValidatedTier, grows: impl Fn(&str) -> Option<bool>) -> Fate {
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let spec = claim.spec.as_ref();
    let class = spec.and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or_default();
    let requests = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let requested = requests.and_then(|requests| bytes(requests.get("storage")?)).unwrap_or_default();
    let of_another = tier.storage_class.as_deref().filter(|wanted| *wanted != class);
    if claim.metadata.deletion_timestamp.is_some() {
        return Fate::Stays;
    }
    if spec.is_none_or(|spec| spec.volume_name.is_none()) {
        // Without a class it waits for a default one; with one that nobody declares any more it may wait for ever.
        let is_forgotten = tier.storage_class.is_none() && !class.is_empty() && grows(class).is_none();
        let is_as_declared = of_another.is_none() && !is_forgotten && requested == tier.size.bytes();
        return if is_as_declared { Fate::Stays } else { Fate::IsClaimedAnew };
    }
    if let Some(wanted) = of_another {
        return Fate::IsReplaced(format!("PVC {name} has StorageClass {class}, not {wanted}"));
    }
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    // What is not known, or cannot be read, is no reason to move everything.
    let is_enough = capacity.and_then(bytes).is_none_or(|capacity| capacity >= tier.size.bytes());
    match grows(class) {
        // Kubernetes lets a request be lowered after an expansion has failed.
        Some(true) if !is_enough && requested > tier.size.bytes() && is_infeasible(claim) => Fate::Grows(tier.size),
        // Also where it was asked for already and is about to be there.
        _ if is_enough || requested >= tier.size.bytes() => Fate::Stays,
        Some(true) => Fate::Grows(tier.size),
        _ => Fate::IsReplaced(format!(
            "PVC {name} has a capacity of {}, not {}, and its StorageClass does not allow volume expansion",
            capacity.map(|capacity| capacity.0.as_str()).unwrap_or_default(),
            tier.size
        )),
    }
}

/// The sizes of a claim. One without a volume will get at least its request.
pub(crate) fn volume_of(claim: &PersistentVolumeClaim, can_expand: bool) -> Option<Volume> {
    let requested = bytes(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?)?;
    let capacity = claim.status.as_ref().and_then(|status| bytes(status.capacity.as_ref()?.get("storage")?));
    Some(Volume::new(requested, capacity.unwrap_or(requested), can_expand))
}

/// Why a volume is smaller than both its request and its tier's `size`.
pub fn shortfall(claim: &PersistentVolumeClaim, size: impl FnOnce() -> Option<ByteSize>) -> Option<String> {
    let requested = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    let (name, status) = (claim.metadata.name.as_ref()?, claim.status.as_ref()?);
    let capacity = status.capacity.as_ref()?.get("storage")?;
    let has = bytes(capacity)?;
    if has >= bytes(requested)? || size().is_some_and(|size| has >= size.bytes()) {
        return None;
    }
    let condition =
        |type_: &str| status.conditions.iter().flatten().find(|one| one.type_ == type_ && one.status == "True");
    let error = condition("ControllerResizeError").or_else(|| condition("NodeResizeError"));
    let cause = error.and_then(|error| error.message.as_deref()).unwrap_or("see its events");
    let sizes = format!("from {} to {}", capacity.0, requested.0);
    Some(if is_infeasible(claim) {
        format!("PVC {name} cannot expand {sizes}; lower the tier's size or choose another StorageClass: {cause}")
    } else if error.is_none() && condition("FileSystemResizePending").is_some() {
        format!(
            "PVC {name} has not expanded {sizes} yet: its file system resize is pending; if the driver cannot resize online, evict the pod"
        )
    } else {
        format!("PVC {name} has not expanded {sizes} yet: {cause}")
    })
}

/// Whether the driver has rejected an expansion for good. Before Kubernetes 1.31 these states ended in `Failed`.
fn is_infeasible(claim: &PersistentVolumeClaim) -> bool {
    let state = claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    state.is_some_and(|state| state.ends_with("ResizeInfeasible") || state.ends_with("ResizeFailed"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn tier(size: &str, class: &str) -> ValidatedTier {
        let text = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: StorageTier, metadata: {{name: hot}}, spec: {{cluster: demo, rank: 0, medium: SSD, size: {size}, storageClassName: {class}}}}}"
        );
        ValidatedTier::try_from(&serde_yaml::from_str(&text).unwrap()).unwrap()
    }

    /// There are the classes `local` and `cloud`, of which the latter's grow.
    fn fate_of(claim: &str, size: &str, class: &str) -> Fate {
        let claim = format!("{{metadata: {{name: main-0-hot}}, {claim}}}");
        fate(&serde_yaml::from_str(&claim).unwrap(), &tier(size, class), |class| {
            ["local", "cloud"].contains(&class).then_some(class == "cloud")
        })
    }

    fn bound(class: &str, requested: &str, capacity: &str) -> String {
        format!(
            "spec: {{volumeName: v, storageClassName: {class}, resources: {{requests: {{storage: {requested}}}}}}}, status: {{capacity: {{storage: {capacity}}}}}"
        )
    }

    #[test]
    fn a_volume_that_is_as_declared_or_larger_stays() {
        for (requested, capacity) in
            [("1Gi", "1Gi"), ("1Gi", "2Gi"), ("3Gi", "3Gi"), ("1Gi", "1.5Gi"), ("1Gi", "9951976Ki")]
        {
            assert_eq!(fate_of(&bound("local", requested, capacity), "1Gi", "local"), Fate::Stays, "{capacity}");
        }
        assert_eq!(fate_of(&bound("any", "1Gi", "1Gi"), "1Gi", "null"), Fate::Stays, "none is declared");
    }

    #[test]
    fn one_that_is_too_small_grows_where_it_can_and_once() {
        assert_eq!(fate_of(&bound("cloud", "1Gi", "1Gi"), "2Gi", "cloud"), Fate::Grows("2Gi".parse().unwrap()));
        assert_eq!(fate_of(&bound("cloud", "2Gi", "1Gi"), "2Gi", "cloud"), Fate::Stays);
        let replaced =
            "PVC main-0-hot has a capacity of 1Gi, not 2Gi, and its StorageClass does not allow volume expansion";
        assert_eq!(fate_of(&bound("local", "1Gi", "1Gi"), "2Gi", "local"), Fate::IsReplaced(replaced.to_owned()));
    }

    fn expanding(status: &str) -> String {
        bound("cloud", "9Gi", &format!("1Gi}}, {status}, allocatedResources: {{storage: 9Gi"))
    }

    const INFEASIBLE: &str = "allocatedResourceStatuses: {storage: ControllerResizeInfeasible},
        conditions: [{type: ControllerResizeError, status: 'True', message: at most 4Gi}]";

    #[test]
    fn a_request_is_lowered_only_after_an_infeasible_expansion() {
        assert_eq!(fate_of(&expanding(INFEASIBLE), "4Gi", "cloud"), Fate::Grows("4Gi".parse().unwrap()));
        for (status, size) in [(INFEASIBLE, "9Gi"), (INFEASIBLE, "1Gi"), ("conditions: []", "4Gi")] {
            assert_eq!(fate_of(&expanding(status), size, "cloud"), Fate::Stays, "{status} {size}");
        }
    }

    #[test]
    fn a_shortfall_names_its_cause_and_ends_when_the_size_is_taken_back() {
        let reported = |status: &str, size: &str| {
            let claim = serde_yaml::from_str(&format!("{{metadata: {{name: hot-main-0}}, {}}}", expanding(status)));
            shortfall(&claim.unwrap(), || size.parse().ok())
        };
        for (status, words) in [
            ("conditions: [{type: Resizing, status: 'True'}]", "has not expanded from 1Gi to 9Gi yet: see its events"),
            ("conditions: [{type: FileSystemResizePending, status: 'True'}]", "evict the pod"),
            ("conditions: [{type: NodeResizeError, status: 'True', message: timeout}]", "yet: timeout"),
            (
                INFEASIBLE,
                "cannot expand from 1Gi to 9Gi; lower the tier's size or choose another StorageClass: at most 4Gi",
            ),
        ] {
            let message = reported(status, "9Gi").unwrap();
            assert!(message.ends_with(words), "{message}");
            assert_eq!(reported(status, "1Gi"), None);
        }
    }

    #[test]
    fn one_of_another_class_is_replaced() {
        let replaced = "PVC main-0-hot has StorageClass local, not cloud";
        assert_eq!(fate_of(&bound("local", "1Gi", "1Gi"), "1Gi", "cloud"), Fate::IsReplaced(replaced.to_owned()));
    }

    #[test]
    fn a_claim_that_has_found_nothing_is_made_anew_where_it_asks_for_something_else() {
        let claim = "spec: {storageClassName: local, resources: {requests: {storage: 9Ti}}}";
        assert_eq!(fate_of(claim, "9Ti", "local"), Fate::Stays);
        assert_eq!(fate_of(claim, "1Gi", "local"), Fate::IsClaimedAnew);
        assert_eq!(fate_of(claim, "9Ti", "cloud"), Fate::IsClaimedAnew);
        assert_eq!(fate_of(claim, "9Ti", "null"), Fate::Stays);
        assert_eq!(
            fate_of(&claim.replace("local", "mistyped"), "9Ti", "null"),
            Fate::IsClaimedAnew,
            "it was taken back"
        );
        assert_eq!(fate_of(&claim.replace("storageClassName: local, ", ""), "9Ti", "null"), Fate::Stays);
    }
}
