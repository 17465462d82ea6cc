//! How much of the hot set the fastest tier holds. The shares of the reads do not show this while memory serves those records.

use bytes::Bytes;
use futures::future::join_all;
use serde::Serialize;
use thermocline_proto::v1::ExplainRequest;

use super::stage::Stage;
use crate::{context::Node, output::percent};

const SAMPLED_KEYS: usize = 200;
const KEYS_IN_FLIGHT: usize = 8;

/// The share of the hot records' replicas that are in the fastest tier, from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct Residency {
    /// Before the load.
    pub(super) before: Option<f64>,
    /// After the warm-up.
    pub(super) after: Option<f64>,
}

impl Residency {
    pub(super) fn text(self) -> String {
        let [before, after] = [self.before, self.after].map(|share| share.map_or_else(|| "?".to_owned(), percent));
        format!("held {before} of sampled hot keys at the start, {after} warmed up")
    }
}

/// Looks up the first of the shuffled `hot` records on every node. `None` if no node reports a replica.
pub(super) async fn sample(stage: Stage<'_>, hot: &[&(Bytes, Bytes)]) -> Option<f64> {
    let statuses = stage.statuses().await;
    let fastest = statuses.iter().flat_map(|node| &node.tiers).min_by_key(|tier| tier.rank)?;
    let client = stage.connect().await.ok()?;
    let nodes = Node::all_of(&client, stage.context.global.timeout);
    let (mut replicas, mut resident) = (0_u32, 0_u32);
    for records in hot[..hot.len().min(SAMPLED_KEYS)].chunks(KEYS_IN_FLIGHT) {
        let lookups = records.iter().flat_map(|record| nodes.iter().map(move |node| tier_of(node, &record.0)));
        for tier in join_all(lookups).await.into_iter().flatten() {
            replicas += 1;
            resident += u32::from(tier == fastest.name);
        }
    }
    (replicas > 0).then(|| f64::from(resident) / f64::from(replicas))
}

/// The fastest tier in which `node` has the key.
async fn tier_of(node: &Node, key: &Bytes) -> Option<String> {
    let request = ExplainRequest { key: key.clone() };
    let response = node.call("explain", |mut admin| async move { admin.explain(request).await }).await.ok()?;
    response.copies.into_iter().next().map(|copy| copy.tier)
}
