//! What the nodes should run, from the objects. Pure.
//!
//! A fleet has one cluster; [`refusals`] says so before an object is accepted. The nodes of all its pools share all keys (ADR 0015).

use std::collections::{BTreeMap, BTreeSet};

use thermocline_crds::v1alpha1::{
    DeletionPolicy, Durability, Spread, StorageClusterSpec, StoragePoolSpec, ValidatedCluster, ValidatedPolicy,
    ValidatedPool, ValidatedReplication, ValidatedTier,
};
use thermocline_crds::{Extensible, Kind, Object};
use thermocline_node_config::{Listen, NodeConfig, RedisConfig, ShardsConfig};
use thermocline_proto::v1;

use crate::autoscaling;
use crate::evacuation;
use crate::followed;
use crate::held_tiers;
use crate::home::{NodeRun, Observed, Placement};
use crate::layers::{archive, nodes};
use crate::parts::{Parts, contradictions};
use crate::policy_message::policy_message;
use crate::pools;
use crate::render::{self, NodeSource};
use crate::revision::{self, Memory};
use crate::roster::{self, Roster, Rosters, node_name, place_of, pool_of};

/// What one node should be.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredNode {
    /// What it is run with.
    pub run: NodeRun,
    /// The pool it belongs to.
    pub pool: String,
    /// The policy it should follow.
    pub policy: v1::Policy,
    /// The settings of its tiers.
    pub tiers: v1::SetTiersRequest,
    /// The MigrationPolicy that governs moves between nodes; none where the defaults do.
    pub governed_by: Option<ValidatedPolicy>,
    /// How often the cluster keeps data.
    pub replication: ValidatedReplication,
    /// Whether it is to give away everything and go: it is `offline` or a `misfit`, its host is being drained, or its pool has
    /// become smaller or was deleted.
    pub leaves: bool,
    /// Whether a person wants it to go.
    pub offline: bool,
    /// Why its disks can never be what is declared, where it is the turn of this node to be replaced for that.
    pub misfit: Option<String>,
}

/// What the fleet should be.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Desired {
    /// Whether nothing is to be changed.
    pub paused: bool,
    /// The nodes that are to run, by name.
    pub nodes: BTreeMap<String, DesiredNode>,
    /// Per pool, the policy in force; none where the defaults are.
    pub policy_of_pool: BTreeMap<String, String>,
    /// Per policy that governs less than it is for: the policies that win over it.
    pub conflicts: BTreeMap<String, Vec<String>>,
    /// Objects that cannot be followed: kind, name, why.
    pub invalid: Vec<(Kind, String, String)>,
    /// Pools that exist and cannot be followed: their nodes are as they were declared last or, where that is not known, stay as
    /// they are.
    pub unfollowed: BTreeSet<String>,
}

impl Desired {
    /// Lets go of those that leave and are empty: they are stopped, and their names never come again. One whose disks do not fit does
    /// so only once all that stay serve: the disks of the one that takes its place may not be there either.
    pub fn release(&mut self, rosters: &mut Rosters, is_empty: impl Fn(&str) -> bool, serves: impl Fn(&str) -> bool) {
        let all_serve = self.nodes.iter().all(|(name, node)| node.leaves || serves(name));
        self.nodes.retain(|name, node| {
            let stays = !node.leaves || !is_empty(name) || (node.misfit.is_some() && !all_serve);
            if !stays {
                roster::strike_off(rosters, name);
            }
            stays
        });
    }

    /// The pools by one name: to the planner they are one, for a shard may be on any of their nodes.
    #[must_use]
    pub fn joint_pool(&self) -> String {
        let pools: BTreeSet<&str> = self.nodes.values().map(|node| node.pool.as_str()).collect();
        Vec::from_iter(pools).join(" + ")
    }

    /// The pool on whose object is told what concerns all of them.
    #[must_use]
    pub fn first_pool(&self) -> &str {
        self.nodes.values().find(|node| !node.leaves).map_or("", |node| &node.pool)
    }

    /// Why an object cannot be followed, where that is so.
    #[must_use]
    pub fn why_invalid(&self, kind: Kind, name: &str) -> Option<&str> {
        why(&self.invalid, kind, name)
    }

    /// Whether nothing asks for a node any more, as far as that is known.
    #[must_use]
    pub fn is_left_over(&self, node: &str) -> bool {
        !self.nodes.contains_key(node) && pool_of(node).is_none_or(|pool| !self.unfollowed.contains(pool))
    }
}

impl DesiredNode {
    /// Where it listens: where it runs, else where it is to.
    #[must_use]
    pub fn listen<'a>(&'a self, observed: Option<&'a Observed>) -> &'a Listen {
        observed.and_then(|seen| seen.listen.as_ref()).unwrap_or(&self.run.config.listen)
    }

    /// What it is run with, at the addresses where it listens now.
    #[must_use]
    pub fn run_as_seen(&self, observed: Option<&Observed>) -> NodeRun {
        let mut run = self.run.clone();
        run.config.listen = self.listen(observed).clone();
        run
    }
}

/// What the objects ask for. Counts new generations in `memory`.
#[must_use]
pub fn desired(objects: &[Object], placement: &impl Placement, memory: &mut Memory) -> Desired {
    let parts = Parts::of(objects);
    let mut desired = Desired { invalid: parts.invalid.clone(), ..Desired::default() };
    let declared = objects.iter().filter(|object| object.kind() == Kind::StoragePool);
    let declared: BTreeSet<String> = declared.map(|pool| pool.name().to_owned()).collect();
    desired.unfollowed.clone_from(&declared);
    roster::recall(&mut memory.rosters, parts.nodes.keys().copied());
    // Also where the rest of the cluster cannot be followed.
    desired.paused =
        objects.iter().any(|object| matches!(object, Object::StorageCluster(cluster) if cluster.spec.pause));
    let contradictions = contradictions(objects);
    let mut pools: Vec<_> = parts.pools.values().collect();
    // Active nodes get the first numbers.
    pools.sort_by_key(|pool| !parts.extensions_of(pool).layer.is_active());
    for pool in pools {
        let Some(cluster) = parts.clusters.get(pool.cluster.as_str()) else {
            continue;
        };
        let is_contradicted = why(&contradictions, Kind::StoragePool, pool.name.as_str()).is_some();
        match nodes::check_layer(&memory.rosters, &parts, pool).and_then(|()| parts.tiers_of(pool)) {
            Ok(_) if is_contradicted => {}
            Ok(tiers) => {
                followed::note(&mut memory.followed, pool.name.as_str(), objects, pool.cluster.as_str());
                add_pool(&mut desired, &parts, cluster, pool, &tiers, placement, memory);
                desired.unfollowed.remove(pool.name.as_str());
            }
            Err(missing) => desired.invalid.push((Kind::StoragePool, pool.name.to_string(), missing)),
        }
    }
    for (kind, name, why) in contradictions {
        if desired.why_invalid(kind, &name).is_none() {
            desired.invalid.push((kind, name, why));
        }
    }
    for name in desired.unfollowed.clone() {
        add_as_followed_last(
            &mut desired,
            &followed::last(&memory.followed, &name, objects),
            &name,
            None,
            placement,
            memory,
        );
    }
    // Without a pool that stays there is nowhere to go for what they hold.
    if desired.nodes.values().any(|node| node.run.layer().is_active()) {
        for name in pools::to_be_emptied(memory, &declared) {
            let mut last = followed::last(&memory.followed, &name, objects);
            // The cluster as it is now takes the place of what it was, if it can be followed.
            last.extend(objects.iter().filter(|object| object.kind() == Kind::StorageCluster).cloned());
            add_as_followed_last(&mut desired, &last, &name, Some(0), placement, memory);
        }
    }
    let mut layered = nodes::take_layered(&mut desired);
    pools::join(&mut desired, &declared);
    nodes::set_upstream(&mut layered, &desired.nodes, placement);
    archive::link(&mut desired.nodes, &layered, objects, &mut memory.rosters);
    desired.nodes.append(&mut layered);
    desired
}

/// Adds a pool as it was when it could last be followed; with another number of `replicas`, where one is given.
fn add_as_followed_last(
    desired: &mut Desired,
    last: &[Object],
    name: &str,
    replicas: Option<usize>,
    placement: &impl Placement,
    memory: &mut Memory,
) {
    let parts = Parts::of(last);
    let Some(pool) = parts.pools.get(name) else { return };
    let pool = ValidatedPool { replicas: replicas.unwrap_or(pool.replicas), ..pool.clone() };
    if let (Some(cluster), Ok(tiers)) = (parts.clusters.get(pool.cluster.as_str()), parts.tiers_of(&pool)) {
        add_pool(desired, &parts, cluster, &pool, &tiers, placement, memory);
    }
}

fn why<'a>(invalid: &'a [(Kind, String, String)], kind: Kind, name: &str) -> Option<&'a str> {
    invalid.iter().find(|(of, named, _)| *of == kind && named == name).map(|(_, _, why)| why.as_str())
}

fn add_pool(
    desired: &mut Desired,
    parts: &Parts<'_>,
    cluster: &ValidatedCluster,
    pool: &ValidatedPool,
    tiers: &[ValidatedTier],
    placement: &impl Placement,
    memory: &mut Memory,
) {
    let pool = &cluster.defaults.under(pool.clone());
    let pool_name = pool.name.as_str();
    let roster = roster::of_pool(&mut memory.rosters, pool_name);
    let (replicas, grown_tiers) = autoscaling::grown(roster, parts, pool, tiers, placement);
    if !roster.layer.insert(parts.extensions_of(pool).layer).is_active() {
        return desired.nodes.extend(nodes::Pool { parts, cluster, pool, tiers }.nodes(roster, placement));
    }
    let candidates = parts.policies_for(pool);
    let chosen = candidates.first();
    if let Some((name, _)) = chosen {
        desired.policy_of_pool.insert(pool_name.to_owned(), (*name).to_owned());
        for (loser, _) in candidates.iter().skip(1) {
            desired.conflicts.entry((*loser).to_owned()).or_default().push((*name).to_owned());
        }
    }
    let mut policy = render::policy_config(chosen.map(|(_, policy)| *policy), tiers);
    policy.generation = revision::generation(&mut memory.policies, pool_name, format!("{policy:?}"));
    let settings = grown_tiers.iter().map(|tier| parts.annotated.setting(pool_name, tier)).collect::<Vec<_>>();
    let tiers_generation = revision::generation(&mut memory.tiers, pool_name, format!("{settings:?}"));
    let place = |number| placement.place(&node_name(pool_name, number), number, pool);
    for (node, object) in &parts.nodes {
        if let Some((_, number)) = place_of(node).filter(|(of, _)| *of == pool_name) {
            roster.hear(number, object.spec.offline);
        }
    }
    let before = roster.clone();
    let misfit = misfit(roster, parts, pool_name, tiers, placement);
    let misfit = |number| misfit.as_ref().filter(|(of, _)| *of == number).map(|(_, why)| why.clone());
    let evacuated = evacuation::leaving(roster, |number| placement.host_state(&node_name(pool_name, number)));
    let nodes = roster
        .fill(replicas, |number| before.is_offline(number) || misfit(number).is_some() || evacuated.contains(&number));
    let nodes: Vec<_> = nodes.into_iter().map(|(number, leaves)| (number, leaves, place(number))).collect();
    let shards = ShardsConfig {
        cluster_id: parts.uids.get(pool.cluster.as_str()).cloned().unwrap_or_default(),
        seeds: nodes.iter().map(|(_, _, place)| place.reached_at(cluster.peer_port)).collect(),
        zone: String::new(),
        advertise: None,
        source: None,
    };
    for (number, leaves, place) in nodes {
        let name = node_name(pool_name, number);
        let shards =
            ShardsConfig { zone: parts.zone_of(pool_name, &name), advertise: place.host.clone(), ..shards.clone() };
        let config = render::node_config(&NodeSource {
            cluster,
            pool,
            tiers: &grown_tiers,
            policy: &policy,
            name: &name,
            shards: &shards,
            place: &place,
        });
        let faster = tiers.iter().take(tiers.len().saturating_sub(1)).map(|tier| tier.name.as_str());
        let mut run = run_of(config, &place.runs_in);
        let redis = parts.redis_port.map(|port| RedisConfig::new((place.address, port).into()));
        run.edit_sections(|sections| {
            (sections.redis, sections.read_confirmation) = (redis, parts.read_confirmation);
            sections.batch_get_limit.clone_from(&parts.batch_get_limit);
            sections.snapshot_rate.clone_from(&parts.snapshot_rate);
            sections.disables_redis_cluster = parts.redis_cluster.enabled == Some(false);
            sections.announced_host.clone_from(&parts.redis_cluster.announced_host);
        });
        let node = DesiredNode {
            run,
            pool: pool_name.to_owned(),
            policy: policy_message(chosen.map(|(_, policy)| *policy), faster, policy.generation),
            tiers: v1::SetTiersRequest { generation: tiers_generation, tiers: settings.clone() },
            replication: pool.replication,
            leaves,
            offline: before.is_offline(number),
            misfit: misfit(number),
            governed_by: chosen.map(|(_, policy)| (*policy).clone()),
        };
        desired.nodes.insert(name, node);
    }
}

/// The node of a pool whose turn it is to be replaced for its disks, and why. One after the other: each gives away all that it holds.
fn misfit(
    roster: &mut Roster,
    parts: &Parts<'_>,
    pool: &str,
    tiers: &[ValidatedTier],
    placement: &impl Placement,
) -> Option<(u32, String)> {
    if roster.numbers().any(|number| roster.is_offline(number)) {
        return None;
    }
    let told = |number| Some((number, *parts.nodes.get(node_name(pool, number).as_str())?));
    let told: Vec<_> = roster.numbers().filter_map(told).collect();
    // Those that a restart does for come first: else they would be given records for that tier, and had to go too.
    let may_begin = !told.iter().any(|(_, node)| held_tiers::has_only_empty_undeclared(node, tiers));
    let next = told.iter().find_map(|(number, node)| Some((*number, held_tiers::undeclared(node, tiers)?)));
    let is_declared = |name: &str| tiers.iter().any(|tier| tier.name.as_str() == name);
    match roster.displace(next.filter(|_| may_begin), is_declared) {
        Some((number, tier)) => Some((number, format!("tier {tier} was removed from the pool while it held records"))),
        None => roster.numbers().find_map(|number| Some((number, placement.misfit(&node_name(pool, number), tiers)?))),
    }
}

/// What a node with this configuration is run with; `runs_in` as in [`Place`](crate::home::Place).
#[must_use]
pub fn run_of(config: NodeConfig, runs_in: &str) -> NodeRun {
    // As it is written, where what is not said is left out: a field that a later version adds changes nothing for nodes without it.
    let text = serde_yaml::to_string(&render::fixed_part(&config)).unwrap_or_default();
    let fingerprint = fingerprint(&format!("{text}{runs_in}"));
    NodeRun { name: config.node.clone(), config, runs_in: runs_in.to_owned(), fingerprint }
}

/// FNV-1a: stable over releases, and no secret depends on it.
pub(crate) fn fingerprint(text: &str) -> String {
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    format!("{hash:016x}")
}

/// Why a fleet cannot take these objects, beyond what the schemas say.
#[must_use]
pub fn refusals(objects: &[Object]) -> Vec<String> {
    let clusters = objects.iter().filter(|object| object.kind() == Kind::StorageCluster);
    let clusters: Vec<&str> = clusters.map(Object::name).collect();
    let mut refused = Vec::new();
    if clusters.len() > 1 {
        refused.push(format!(
            "a local cluster has one StorageCluster, but found {}: give each its own state directory (--home DIR)",
            clusters.join(", ")
        ));
    }
    refused
}

/// The warning for a StorageCluster whose `spec.durability` is not the default. The field has no effect on any platform.
#[doc(hidden)]
#[must_use]
pub fn durability_warning(object: &Object) -> Option<String> {
    let Object::StorageCluster(cluster) = object else { return None };
    let durability = cluster.spec.durability;
    (durability != Durability::default()).then(|| {
        format!("spec.durability: {durability:?} has no effect, because a cluster syncs every write on a majority of the shard's voters")
    })
}

/// Fields that are legal and have no effect outside Kubernetes, to be told to whoever applies them.
#[must_use]
pub fn ignored(object: &Object) -> Vec<String> {
    let metadata = object.metadata();
    let mut fields = Vec::new();
    if metadata.namespace.is_some() {
        fields.push("metadata.namespace");
    }
    if metadata.finalizers.as_ref().is_some_and(|all| !all.is_empty()) {
        fields.push("metadata.finalizers");
    }
    if metadata.owner_references.as_ref().is_some_and(|all| !all.is_empty()) {
        fields.push("metadata.ownerReferences");
    }
    match object {
        Object::StorageCluster(cluster) => {
            let StorageClusterSpec { image, deletion_policy, defaults, .. } = &cluster.spec;
            let has_template = defaults.as_ref().is_some_and(|defaults| defaults.pod_template.is_some());
            fields.extend(has_template.then_some("spec.defaults.podTemplate"));
            let extensions = cluster.extensions();
            fields.extend(extensions.network_policy.map(|_| "spec.networkPolicy"));
            fields.extend(extensions.external_service.map(|_| "spec.externalService"));
            fields.extend(extensions.traffic_distribution.map(|_| "spec.trafficDistribution"));
            fields.extend(image.is_some().then_some("spec.image"));
            fields.extend((*deletion_policy != DeletionPolicy::Retain).then_some("spec.deletionPolicy"));
        }
        Object::StoragePool(pool) => {
            let StoragePoolSpec { pod_template, spread, tiers, .. } = &pool.spec;
            fields.extend(pod_template.is_some().then_some("spec.podTemplate"));
            let has_spread = *spread != Spread::default() || pool.extensions().spread.min_machines.is_some();
            fields.extend(has_spread.then_some("spec.spread"));
            fields.extend(pool.extensions().on_host_drain.map(|_| "spec.onHostDrain"));
            let has_class = tiers.iter().any(|tier| tier.storage_class_name.is_some());
            fields.extend(has_class.then_some("spec.tiers.storageClassName"));
        }
        Object::StorageTier(tier) => {
            fields.extend(tier.spec.storage_class_name.is_some().then_some("spec.storageClassName"));
        }
        _ => {}
    }
    let told = |field: &&str| format!("{}/{}: {field} is ignored outside Kubernetes", object.kind(), object.name());
    fields.iter().map(told).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
#[path = "desired_test.rs"]
mod tests;
