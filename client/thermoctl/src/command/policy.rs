//! `policy`: what is in force, and how it is changed.
//!
//! A fleet keeps its policies as objects and brings them to its nodes, so there the object is changed. Named by
//! `--endpoints`, nodes are told directly; they do not give a policy back, so pausing needs the manifest in force.

use std::path::Path;

use futures::future::join_all;
use serde::Serialize;
use thermocline_client::NodeEndpoint;
use thermocline_crds::{
    Extensible, Object, Validated,
    v1alpha1::{Tiering, ValidatedPolicy},
    validate,
};
use thermocline_fleet::policy_message::policy_message;
use thermocline_proto::v1::{NodeStatus, Policy, SetPolicyRequest};

use super::{
    Ended, fleet,
    manifests::{read_objects, text_of, violations_text},
    objects,
};
use crate::{
    CommandError, ExitCode,
    answers::{Answers, Coverage},
    args::{PolicyCommand, PolicyTarget},
    context::{Context, Nodes},
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct InForce {
    node: String,
    policy_generation: u64,
    mover: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    classified_millis_ago: Option<u64>,
}

#[derive(Debug, Serialize)]
struct PolicyView<'a, P> {
    nodes: &'a [InForce],
    policies: &'a [P],
    #[serde(flatten)]
    coverage: &'a Coverage,
}

pub(super) async fn run(context: &Context, command: &PolicyCommand) -> Ended {
    let direct = context.global.endpoints.is_some();
    match command {
        PolicyCommand::Show => show(context, direct).await,
        PolicyCommand::Set { file } if direct => set_on_nodes(context, &read_for_nodes(context, file)?).await,
        PolicyCommand::Set { file } => {
            // Refused here where the file is no policy, or one that would not be in force; the fleet takes any manifest.
            read(file)?;
            fleet::refuse_idle(context, &read_objects(std::slice::from_ref(file))?.objects)?;
            objects::apply(context, std::slice::from_ref(file)).await
        }
        PolicyCommand::Pause(target) => change(context, target, direct, Tiering::Paused).await,
        PolicyCommand::Resume(target) => change(context, target, direct, Tiering::Auto).await,
    }
}

async fn change(context: &Context, target: &PolicyTarget, direct: bool, tiering: Tiering) -> Ended {
    match (&target.file, direct) {
        (Some(file), true) => {
            let mut policy = read_for_nodes(context, file)?;
            policy.tiering = tiering;
            set_on_nodes(context, &policy).await
        }
        (None, true) => Err(CommandError::Usage(
            "nodes do not report their policy: pass the current policy's manifest with -f FILE".to_owned(),
        )),
        (Some(_), false) => Err(CommandError::Usage(
            "-f requires --endpoints; on a local cluster, pass the policy's name, or omit it if there is only one policy".to_owned(),
        )),
        (None, false) => fleet::set_tiering(context, target.name.as_deref(), tiering).await,
    }
}

async fn show(context: &Context, direct: bool) -> Ended {
    let Answers { told, coverage } = context.nodes().await?.statuses().await?;
    let in_force = |(node, status): (NodeEndpoint, NodeStatus)| {
        let mover = status.mover.unwrap_or_default();
        InForce {
            node: node.name,
            policy_generation: status.policy_generation,
            mover: mover.state,
            classified_millis_ago: mover.last_classified_ms_ago,
        }
    };
    let rows: Vec<InForce> = told.into_iter().map(in_force).collect();
    let policies = if direct { Vec::new() } else { fleet::policies(context)? };
    let answer = PolicyView { nodes: &rows, policies: &policies, coverage: &coverage };
    context.printer.print(&answer, |_| {
        let nodes = context.printer.table(
            &["NODE", "POLICY GENERATION", "MOVER", "CLASSIFIED"],
            rows.iter()
                .map(|row| {
                    vec![
                        row.node.clone(),
                        row.policy_generation.to_string(),
                        row.mover.clone(),
                        row.classified_millis_ago.map_or_else(String::new, |millis| super::heat::ago(Some(millis))),
                    ]
                })
                .collect(),
        );
        if policies.is_empty() && !direct {
            return format!("{nodes}\nno MigrationPolicy: the defaults are in effect\n");
        }
        policies.iter().fold(nodes, |text, policy| {
            let shown = serde_yaml::to_string(policy).unwrap_or_default();
            format!("{text}---\n{shown}")
        })
    })?;
    Ok(coverage.conclude(&context.printer))
}

/// Reads a manifest that holds one MigrationPolicy.
fn read(path: &Path) -> Result<ValidatedPolicy, CommandError> {
    parse(&text_of(path)?).map_err(|detail| CommandError::Manifest { what: path.display().to_string(), detail })
}

/// As [`read`], with a warning about prefix rules, which only a controller can apply.
fn read_for_nodes(context: &Context, path: &Path) -> Result<ValidatedPolicy, CommandError> {
    let text = text_of(path)?;
    let has_rules =
        |object: &Object| matches!(object, Object::MigrationPolicy(policy) if !policy.extensions().prefixes.is_empty());
    if validate::manifest(&text).is_ok_and(|all| all.iter().any(|located| has_rules(&located.object))) {
        context
            .printer
            .warn("warning: spec.prefixes is ignored with --endpoints: apply the policy to the cluster instead");
    }
    parse(&text).map_err(|detail| CommandError::Manifest { what: path.display().to_string(), detail })
}

fn parse(text: &str) -> Result<ValidatedPolicy, String> {
    let objects = validate::manifest(text).map_err(|violations| violations_text(&violations))?;
    let mut policies = Vec::new();
    for located in &objects {
        match located.object.validated().map_err(|error| error.to_string())? {
            Validated::MigrationPolicy(policy) => policies.push(policy),
            _ => return Err(format!("it contains a {}; only one MigrationPolicy is allowed", located.object.kind())),
        }
    }
    match <[_; 1]>::try_from(policies) {
        Ok([policy]) => Ok(policy),
        Err(policies) => Err(format!("it contains {} MigrationPolicies; exactly one is allowed", policies.len())),
    }
}

async fn set_on_nodes(context: &Context, policy: &ValidatedPolicy) -> Ended {
    let nodes = context.nodes().await?;
    let statuses = nodes.require_all("setting the policy").await?;
    // Above what any node has, so that all of them take it.
    let generation = statuses.iter().map(|status| status.policy_generation).max().unwrap_or(0) + 1;
    let policies = statuses
        .iter()
        .map(|status| {
            resolve(&for_node(policy, status, &statuses), status, generation)
                .map_err(|detail| CommandError::Manifest { what: "the policy".to_owned(), detail })
        })
        .collect::<Result<Vec<_>, _>>()?;
    send(&nodes, policies).await?;
    context.printer.print(&serde_json::json!({ "generation": generation }), |_| {
        format!("policy generation {generation} is in effect on {} nodes", statuses.len())
    })?;
    Ok(ExitCode::Success)
}

async fn send(nodes: &Nodes, policies: Vec<Policy>) -> Result<(), CommandError> {
    let sent = nodes.all.iter().zip(policies).map(|(node, policy)| {
        node.call(
            "set policy",
            |mut admin| async move { admin.set_policy(SetPolicyRequest { policy: Some(policy) }).await },
        )
    });
    let (mut done, mut failures) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.all.iter().zip(join_all(sent).await) {
        match answer {
            Ok(_) => done.push(format!("node {} applied the policy", node.endpoint.name)),
            Err(error) => failures.push(error.of_change("`thermoctl policy show` shows the generation in effect")),
        }
    }
    CommandError::unless_all(&done, failures)
}

/// The policy without the temperatures that only the nodes of other pools have a use for.
fn for_node(policy: &ValidatedPolicy, node: &NodeStatus, all: &[NodeStatus]) -> ValidatedPolicy {
    let uses = |node: &NodeStatus, name: &str| {
        let slowest = node.tiers.iter().map(|tier| tier.rank).max();
        node.tiers.iter().any(|tier| tier.name == name && Some(tier.rank) != slowest)
    };
    let mut policy = policy.clone();
    policy.temperatures.retain(|tier, _| uses(node, tier.as_str()) || !all.iter().any(|any| uses(any, tier.as_str())));
    policy
}

/// The policy with tiers in the node's order.
fn resolve(policy: &ValidatedPolicy, status: &NodeStatus, generation: u64) -> Result<Policy, String> {
    let mut tiers: Vec<_> = status.tiers.iter().collect();
    tiers.sort_by_key(|tier| tier.rank);
    let names: Vec<&str> = tiers.iter().map(|tier| tier.name.as_str()).collect();
    let Some((slowest, faster)) = names.split_last() else {
        return Err(format!("node {} reports no tiers", status.node));
    };
    for tier in policy.temperatures.keys() {
        if !faster.contains(&tier.as_str()) {
            return Err(format!(
                "temperatures names the tier {:?}; the allowed tiers are {} (the slowest tier, {slowest:?}, takes the remaining records)",
                tier.as_str(),
                faster.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ")
            ));
        }
    }
    Ok(policy_message(Some(policy), faster.iter().copied(), generation))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use thermocline_proto::v1::TierStatus;

    use super::*;

    fn node() -> NodeStatus {
        let tier = |name: &str, rank| TierStatus { name: name.into(), rank, ..TierStatus::default() };
        NodeStatus { tiers: vec![tier("hot", 0), tier("warm", 10), tier("cold", 20)], ..NodeStatus::default() }
    }

    fn manifest(spec: &str) -> String {
        format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {{name: by-heat}}, spec: {{cluster: demo, {spec}}}}}"
        )
    }

    #[test]
    fn a_temperature_is_left_out_for_a_node_without_a_use_for_it_where_another_has_one() {
        let policy = parse(&manifest("temperatures: {warm: {reads: 1, per: 1m, readWithin: 1m}}")).unwrap();
        let mut all = [node(), node()];
        all[1].tiers.pop();
        assert_eq!([0, 1].map(|node| for_node(&policy, &all[node], &all).temperatures.len()), [1, 0]);
        assert!(resolve(&for_node(&policy, &all[1], &all[1..]), &all[1], 1).is_err());
    }

    #[test]
    fn a_manifest_becomes_a_policy_with_tiers_in_the_order_of_the_node() {
        let text = manifest(
            "tiering: Paused, evaluationInterval: 2s, minResidency: 1m, temperatures: {warm: {reads: 5, per: 1h, readWithin: 10m}, hot: {reads: 50, per: 1h, readWithin: 1m}}",
        );
        let policy = resolve(&parse(&text).unwrap(), &node(), 7).unwrap();
        assert_eq!((policy.generation, policy.tiering_paused), (7, true));
        assert_eq!((policy.evaluation_interval_ms, policy.min_residency_ms), (2000, 60_000));
        let tiers: Vec<_> = policy
            .temperatures
            .iter()
            .map(|one| (one.tier.as_str(), one.reads, one.per_ms, one.read_within_ms))
            .collect();
        assert_eq!(tiers, [("hot", 50.0, 3_600_000, 60_000), ("warm", 5.0, 3_600_000, 600_000)]);
    }

    #[test]
    fn a_policy_without_thresholds_leaves_them_to_the_node() {
        let policy = resolve(&parse(&manifest("")).unwrap(), &node(), 1).unwrap();
        assert_eq!(policy.temperatures, []);
        assert_eq!(policy.promote_over_demote, 2.0);
    }

    #[test]
    fn a_tier_that_is_not_there_or_takes_the_rest_is_refused() {
        for tier in ["lukewarm", "cold"] {
            let text = manifest(&format!("temperatures: {{{tier}: {{reads: 5, readWithin: 1h}}}}"));
            let error = resolve(&parse(&text).unwrap(), &node(), 1).unwrap_err();
            assert!(error.contains("\"hot\", \"warm\""), "{error}");
        }
    }

    #[test]
    fn a_file_that_holds_anything_else_is_refused() {
        assert!(parse("").unwrap_err().contains("exactly one"));
        let cluster = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0}}";
        assert!(parse(cluster).unwrap_err().contains("StorageCluster"));
        assert!(parse(&manifest("nonsense: 1")).unwrap_err().contains("nonsense"));
    }
}
