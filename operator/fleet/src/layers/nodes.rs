//! The desired nodes of Edge and Authority pools. Pure.
//!
//! Edges are disposable. A validator keeps its name and address even if it loses its disks, so the Active nodes that ship to it
//! never need a new configuration.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use thermocline_crds::v1alpha1::{Layer, ValidatedCluster, ValidatedPool, ValidatedTier};
use thermocline_node_config::{AuthorityConfig, EdgeConfig, NodeConfig, RedisConfig, ShardsConfig};
use thermocline_proto::v1;

use crate::desired::{Desired, DesiredNode, fingerprint, run_of};
use crate::held_tiers;
use crate::home::{NodeRun, Placement};
use crate::parts::Parts;
use crate::render::{self, NodeSource};
use crate::roster::{Roster, Rosters, node_name, place_of};

/// The validators of a cell. The last one is the witness.
pub(crate) const CELL_SIZE: usize = 4;
/// The validators that a cell needs to finalize blocks.
pub(crate) const QUORUM: usize = 3;

/// Nodes by name.
pub(crate) type Nodes = BTreeMap<String, DesiredNode>;

/// Refuses a pool that would give the disks of a deleted pool of the same name to nodes of another layer.
pub(crate) fn check_layer(rosters: &Rosters, parts: &Parts<'_>, pool: &ValidatedPool) -> Result<(), String> {
    let roster = rosters.get(pool.name.as_str()).filter(|roster| roster.numbers().next().is_some());
    match roster.and_then(|roster| roster.layer) {
        Some(layer) if layer != parts.extensions_of(pool).layer => {
            Err(format!("the nodes of an earlier pool {} belong to layer {layer:?}: use another name", pool.name))
        }
        _ => Ok(()),
    }
}

/// Removes the edges and validators, and returns them.
pub(crate) fn take_layered(desired: &mut Desired) -> Nodes {
    desired.nodes.extract_if(.., |_, node| !node.run.layer().is_active()).collect()
}

/// The nodes of a pool, in the order of their numbers.
pub(crate) fn of_pool<'a>(nodes: &'a Nodes, pool: &str) -> Vec<&'a DesiredNode> {
    let mut found: Vec<_> = nodes.values().filter(|node| node.pool == pool).collect();
    found.sort_by_key(|node| place_of(&node.run.name).map(|(_, number)| number));
    found
}

/// Points the edges at the Active nodes. Without any, no edge runs.
pub(crate) fn set_upstream(layered: &mut Nodes, active: &Nodes, placement: &impl Placement) {
    layered.retain(|_, node| node.run.layer() != Layer::Edge || !active.is_empty());
    for node in layered.values_mut().filter(|node| node.run.layer() == Layer::Edge) {
        let upstream = match placement.load_balancer() {
            Some(host) => vec![format!("{host}:{}", node.run.config.listen.kv.port())],
            None => active.values().filter(|node| !node.leaves).map(|node| node.run.reach().kv).collect(),
        };
        node.run.edit_sections(|sections| sections.edge.get_or_insert_default().upstream = upstream);
    }
}

/// The objects that declare an Edge or Authority pool. A deleted pool has no replicas.
pub(crate) struct Pool<'a> {
    pub(crate) parts: &'a Parts<'a>,
    pub(crate) cluster: &'a ValidatedCluster,
    pub(crate) pool: &'a ValidatedPool,
    pub(crate) tiers: &'a [ValidatedTier],
}

impl Pool<'_> {
    pub(crate) fn nodes(&self, roster: &mut Roster, placement: &impl Placement) -> Nodes {
        let nodes = match self.parts.extensions_of(self.pool).layer {
            Layer::Edge => self.edges(roster, placement),
            // The validators stay on the roster, so their disks are kept.
            _ if self.pool.replicas == 0 && roster.link.is_none() => Vec::new(),
            _ => self.validators(roster, placement),
        };
        nodes.into_iter().map(|node| (node.run.name.clone(), node)).collect()
    }

    fn edges(&self, roster: &mut Roster, placement: &impl Placement) -> Vec<DesiredNode> {
        let (spec, mut config) = (self.parts.extensions_of(self.pool), EdgeConfig::default());
        config.cache_size = spec.cache_capacity().ok().flatten().map(|size| size.to_string());
        config.redis_max_staleness = spec.redis_max_staleness;
        config.region = spec.region.unwrap_or_default();
        let edge = |(number, leaves)| {
            let mut node = DesiredNode { leaves, ..self.node(number, placement) };
            node.run.config.root = None;
            let address = node.run.config.listen.kv.ip();
            node.run.edit_sections(|sections| {
                sections.edge = Some(config.clone());
                sections.redis = self.parts.redis_port.map(|port| RedisConfig::new((address, port).into()));
                sections.disables_redis_cluster = self.parts.redis_cluster.enabled == Some(false);
                sections.batch_get_limit.clone_from(&self.parts.batch_get_limit);
            });
            node
        };
        roster.fill(self.pool.replicas, |number| self.is_offline(number)).into_iter().map(edge).collect()
    }

    fn validators(&self, roster: &mut Roster, placement: &impl Placement) -> Vec<DesiredNode> {
        let cluster_id = self.parts.uids.get(self.pool.cluster.as_str()).map_or("", String::as_str);
        let admin_port = *roster.admin_port.get_or_insert(self.cluster.admin_port);
        let retention = self.parts.extensions_of(self.pool).history_age().ok().flatten();
        let validator = |(seat, (number, _))| {
            let (mut node, mut config) = (self.node(number, placement), AuthorityConfig::default());
            // The restore of a cell recognizes its cluster by the last part.
            config.cell = format!("{}-{}", self.pool.name, fingerprint(cluster_id));
            config.retention_seconds = retention.and_then(|age| NonZeroU64::new(age.as_secs()));
            config.witness = seat == CELL_SIZE - 1;
            node.run.config.listen.admin.set_port(admin_port);
            let tiers = serde_json::to_string(&node.run.config.tiers).ok().map(|text| fingerprint(&text));
            node.run.edit_sections(|sections| (sections.authority, sections.tiers) = (Some(config), tiers));
            DesiredNode { misfit: self.misfit(&node.run.name, placement), ..node }
        };
        roster.fill(CELL_SIZE, |_| false).into_iter().enumerate().map(validator).collect()
    }

    fn misfit(&self, node: &str, placement: &impl Placement) -> Option<String> {
        let removed = self.parts.nodes.get(node).and_then(|node| held_tiers::undeclared(node, self.tiers));
        let removed = removed.map(|tier| format!("tier {tier} was removed from the pool while it held records"));
        removed.or_else(|| placement.misfit(node, self.tiers))
    }

    fn is_offline(&self, number: u32) -> bool {
        self.parts.nodes.get(node_name(self.pool.name.as_str(), number).as_str()).is_some_and(|node| node.spec.offline)
    }

    fn node(&self, number: u32, placement: &impl Placement) -> DesiredNode {
        let pool = self.pool.name.as_str();
        let tiers = self.tiers.iter().map(|tier| self.parts.annotated.setting(pool, tier)).collect();
        DesiredNode {
            run: self.run(number, placement),
            pool: pool.to_owned(),
            policy: v1::Policy::default(),
            tiers: v1::SetTiersRequest { generation: 0, tiers },
            governed_by: None,
            replication: self.pool.replication,
            leaves: false,
            offline: self.is_offline(number),
            misfit: None,
        }
    }

    /// The configuration of an Active node, without its shards, peer port and policy.
    fn run(&self, number: u32, placement: &impl Placement) -> NodeRun {
        let Self { cluster, pool, tiers, .. } = *self;
        let name = &node_name(pool.name.as_str(), number);
        let (place, policy) = (&placement.place(name, number, pool), &render::policy_config(None, tiers));
        let shards = &ShardsConfig {
            cluster_id: String::new(),
            seeds: Vec::new(),
            zone: String::new(),
            advertise: None,
            source: None,
        };
        let mut config = render::node_config(&NodeSource { cluster, pool, tiers, policy, name, shards, place });
        config.listen.peer = None;
        let mut run = run_of(NodeConfig { shards: None, policy: None, ..config }, &place.runs_in);
        let is_secured = run.is_secured();
        run.edit_sections(|sections| {
            (sections.host, sections.mounts_own_secret) = (placement.layer_host(name), is_secured)
        });
        run
    }
}
