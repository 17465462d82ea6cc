//! What objects say about each other, which no rule of a single object can see.

use std::collections::{BTreeMap, BTreeSet};

use super::path::FieldPath;
use super::violation::Violation;
use crate::quantity::ByteSize;
use crate::v1alpha1::{Archive, Layer, StoragePool, StorageTier};
use crate::{Extensible, Kind, Object};

/// Judges a set of objects, each of which is valid by itself: what is named must exist and belong together.
#[must_use]
pub fn set(objects: &[Object]) -> Vec<Violation> {
    judged(objects).found.into_iter().map(|(_, violation)| violation).collect()
}

/// As [`set`], where other objects may exist already: what is wrong, and what depends on them. A set with its StorageCluster is
/// taken for the whole of what that has, so that a name that was mistyped is wrong there.
#[must_use]
pub fn part(objects: &[Object]) -> (Vec<Violation>, Vec<Violation>) {
    let (wrong, open): (Vec<_>, Vec<_>) =
        judged(objects).found.into_iter().partition(|(certainty, _)| *certainty == Certainty::Wrong);
    let violations = |found: Vec<(Certainty, Violation)>| found.into_iter().map(|(_, violation)| violation).collect();
    (violations(wrong), violations(open))
}

fn judged(objects: &[Object]) -> Judge<'_> {
    let mut judge = Judge::new(objects);
    judge.names();
    judge.clusters();
    judge.tiers();
    for object in objects {
        match object {
            Object::StoragePool(pool) => judge.pool(object, pool),
            Object::StorageNode(node) => judge.named_pool(object, &node.spec.pool, FieldPath::of(["spec", "pool"])),
            Object::MigrationPolicy(policy) => {
                for (index, pool) in policy.spec.pools.iter().enumerate() {
                    judge.named_pool(object, pool, FieldPath::of(["spec", "pools"]).index(index));
                }
                for tier in policy.spec.temperatures.keys() {
                    judge.temperature(object, tier);
                }
            }
            Object::Migration(migration) => {
                if let Some(tier) = &migration.spec.to_tier {
                    judge.named_tier(object, tier, FieldPath::of(["spec", "toTier"]));
                }
            }
            Object::StorageCluster(_) | Object::StorageTier(_) => {}
        }
    }
    judge
}

/// Whether other objects could make it right.
#[derive(Clone, Copy, PartialEq)]
enum Certainty {
    Wrong,
    DependsOnOthers,
}

struct Judge<'a> {
    objects: &'a [Object],
    tiers: BTreeMap<&'a str, &'a StorageTier>,
    found: Vec<(Certainty, Violation)>,
}

impl<'a> Judge<'a> {
    fn new(objects: &'a [Object]) -> Self {
        let tier = |object: &'a Object| match object {
            Object::StorageTier(tier) => Some((object.name(), tier)),
            _ => None,
        };
        Self { objects, tiers: objects.iter().filter_map(tier).collect(), found: Vec::new() }
    }

    fn refuse(&mut self, object: &Object, path: FieldPath, message: String) {
        self.find(Certainty::Wrong, object, path, message);
    }

    /// It is wrong where these are all objects of the cluster.
    fn refuse_if_whole(&mut self, object: &Object, path: FieldPath, message: String) {
        let whole = self.names_of(Kind::StorageCluster, None).contains(&object.cluster());
        self.find(if whole { Certainty::Wrong } else { Certainty::DependsOnOthers }, object, path, message);
    }

    fn find(&mut self, certainty: Certainty, object: &Object, path: FieldPath, message: String) {
        let named = Some(format!("{}/{}", object.kind(), object.name()));
        self.found.push((certainty, Violation { object: named, ..Violation::new(path, message) }));
    }

    fn names_of(&self, kind: Kind, cluster: Option<&str>) -> Vec<&'a str> {
        let of_kind = self.objects.iter().filter(|object| object.kind() == kind);
        of_kind.filter(|object| cluster.is_none_or(|cluster| object.cluster() == cluster)).map(Object::name).collect()
    }

    fn names(&mut self) {
        let mut seen = BTreeSet::new();
        for object in self.objects {
            if !seen.insert((object.kind(), object.name())) {
                self.refuse(
                    object,
                    FieldPath::of(["metadata", "name"]),
                    "duplicate name: names must be unique within a kind".to_owned(),
                );
            }
        }
    }

    fn clusters(&mut self) {
        let known = self.names_of(Kind::StorageCluster, None);
        for object in self.objects.iter().filter(|object| !known.contains(&object.cluster())) {
            let message = format!("no StorageCluster {:?}: {}", object.cluster(), existing(&known));
            self.find(Certainty::DependsOnOthers, object, FieldPath::of(["spec", "cluster"]), message);
        }
    }

    fn tiers(&mut self) {
        let mut ranks: BTreeMap<(&str, i32), &str> = BTreeMap::new();
        for object in self.objects {
            let Object::StorageTier(tier) = object else {
                continue;
            };
            if let Some(other) = ranks.insert((&tier.spec.cluster, tier.spec.rank), object.name())
                && other != object.name()
            {
                let message = format!(
                    "{} is already the rank of {other}: every tier of a cluster needs a unique rank",
                    tier.spec.rank
                );
                self.refuse(object, FieldPath::of(["spec", "rank"]), message);
            }
        }
    }

    fn pool(&mut self, object: &Object, pool: &StoragePool) {
        if let Some(archive) = pool.extensions().archive {
            self.archive(object, &archive);
        }
        for (index, in_pool) in pool.spec.tiers.iter().enumerate() {
            let path = FieldPath::of(["spec", "tiers"]).index(index);
            self.named_tier(object, &in_pool.name, path.field("name"));
            let size: Option<ByteSize> = in_pool.size.as_deref().and_then(|size| size.parse().ok());
            let reserve = self.tiers.get(in_pool.name.as_str()).and_then(|tier| tier.spec.reserve.as_deref());
            let reserve: Option<ByteSize> = reserve.and_then(|reserve| reserve.parse().ok());
            if let (Some(size), Some(reserve)) = (size, reserve)
                && size <= reserve
            {
                let message = format!("{size} must be greater than the tier's reserve of {reserve}");
                self.refuse(object, path.field("size"), message);
            }
        }
    }

    /// A cluster has one archive, which is an Authority pool.
    fn archive(&mut self, object: &Object, archive: &Archive) {
        let path = FieldPath::of(["spec", "archive"]);
        self.named_pool(object, &archive.pool, path.field("pool"));
        for other in self.objects.iter().filter(|other| other.cluster() == object.cluster()) {
            let Object::StoragePool(pool) = other else { continue };
            let (name, spec) = (other.name(), pool.extensions());
            if name == archive.pool && spec.layer != Layer::Authority {
                let message = format!("{name} has layer {:?}: the archive must be an Authority pool", spec.layer);
                self.refuse(object, path.field("pool"), message);
            }
            if name < object.name() && spec.archive.is_some_and(|theirs| theirs != *archive) {
                let message = format!("differs from that of {name}: the pools of a cluster share one archive");
                self.refuse(object, path.clone(), message);
            }
        }
    }

    /// A tier that is named must exist in the same cluster.
    fn named_tier(&mut self, object: &Object, tier: &str, path: FieldPath) {
        let known = self.names_of(Kind::StorageTier, Some(object.cluster()));
        if !known.contains(&tier) {
            let message = format!("no StorageTier {tier:?} in cluster {:?}: {}", object.cluster(), existing(&known));
            self.refuse_if_whole(object, path, message);
        }
    }

    /// A pool that is named must exist in the same cluster.
    fn named_pool(&mut self, object: &Object, pool: &str, path: FieldPath) {
        let known = self.names_of(Kind::StoragePool, Some(object.cluster()));
        if !known.contains(&pool) {
            let message = format!("no StoragePool {pool:?} in cluster {:?}: {}", object.cluster(), existing(&known));
            self.refuse_if_whole(object, path, message);
        }
    }

    /// A temperature must be of a tier of the cluster that is not its slowest, which takes the rest.
    fn temperature(&mut self, object: &Object, tier: &str) {
        let path = FieldPath::of(["spec", "temperatures"]).field(tier);
        self.named_tier(object, tier, path.clone());
        let of_cluster = self.tiers.values().filter(|tier| tier.spec.cluster == object.cluster());
        let slowest = of_cluster.max_by_key(|tier| tier.spec.rank).and_then(|tier| tier.metadata.name.as_deref());
        if slowest == Some(tier) {
            let message =
                format!("{tier} is the slowest tier and holds all remaining data: list only the faster tiers");
            self.refuse_if_whole(object, path, message);
        }
    }
}

fn existing(known: &[&str]) -> String {
    if known.is_empty() { "none exists yet".to_owned() } else { format!("found only {}", known.join(", ")) }
}
