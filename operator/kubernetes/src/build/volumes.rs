//! A volume for each tier of a node, and what becomes of it when something else is declared.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::ValidatedTier;
use thermocline_fleet::home::NodeRun;

use super::Owner;
use crate::names::{CLUSTER_ID_LABEL, ROOT_LABEL, TIER_LABEL, claim};

/// The claims of a node's volumes; the log is on that of `root_tier`. Those of an owner without a reference belong to nobody: data outlives the objects that declared it.
pub fn claims(
    owner: &Owner,
    run: &NodeRun,
    root_tier: &str,
    class: impl Fn(&str) -> Option<String>,
) -> Vec<PersistentVolumeClaim> {
    let id = run.config.shards.as_ref().map(|shards| shards.cluster_id.clone());
    let claim = |tier: &thermocline_node_config::TierConfig| {
        let mut metadata = owner.metadata(claim(&run.name, &tier.name), Some(&run.name));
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

/// That a volume has less than it was asked for, in words.
pub fn shortfall(claim: &PersistentVolumeClaim) -> Option<String> {
    let requested = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    let (name, capacity) = (claim.metadata.name.as_ref()?, claim.status.as_ref()?.capacity.as_ref()?.get("storage")?);
    (bytes(capacity)? < bytes(requested)?)
        .then(|| format!("PVC {name} has not expanded from {} to {} yet: see its events", capacity.0, requested.0))
}

/// A quantity of Kubernetes as bytes: `1.5Gi`, `9951976Ki`, `1e9`.
fn bytes(quantity: &Quantity) -> Option<u64> {
    const UNITS: [(&str, f64); 12] = [
        ("Ki", 1024.0),
        ("Mi", 1_048_576.0),
        ("Gi", 1_073_741_824.0),
        ("Ti", 1_099_511_627_776.0),
        ("Pi", 1_125_899_906_842_624.0),
        ("k", 1e3),
        ("M", 1e6),
        ("G", 1e9),
        ("T", 1e12),
        ("P", 1e15),
        ("m", 1e-3),
        ("", 1.0),
    ];
    let (number, unit) = UNITS.iter().find_map(|(unit, bytes)| Some((quantity.0.strip_suffix(unit)?, bytes)))?;
    let bytes = number.parse::<f64>().ok()? * unit;
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // it is in range
    (0.0..9e18).contains(&bytes).then_some(bytes as u64)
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

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        let read = |text: &str| bytes(&Quantity(text.to_owned()));
        assert_eq!(["1.5Ki", "1e3", "2k", "2000m", "5"].map(read), [1536, 1000, 2000, 2, 5].map(Some));
        assert_eq!(["", "Ki", "-1", "1Ei", "x"].map(read), [None; 5]);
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
