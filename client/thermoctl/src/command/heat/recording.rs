//! Records the accesses of all nodes, one short window after another.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use thermocline_proto::{
    FIRST_OWN_KEY,
    v1::{AccessSample, HeatRequest, NodeStatus, ShardStatus},
};
use tonic::Status;

use super::timeline::{Column, Series, Timeline};
use crate::{
    CommandError,
    answers::Answers,
    context::{Context, Node},
};

const WINDOW: Duration = Duration::from_secs(1);
const MAX_FAILURES: usize = 8;

#[derive(Debug, Default)]
pub(in crate::command) struct Recording {
    pub(super) started: Timestamp,
    pub(super) timeline: Timeline,
    /// The first reasons for missing data.
    pub(super) failures: BTreeSet<String>,
}

impl Recording {
    /// Records until `is_done`. Fails only if no node returns the first window: a later outage becomes part of the recording.
    pub(in crate::command) async fn take(context: &Context, is_done: impl Fn() -> bool) -> Result<Self, CommandError> {
        let window = WINDOW.min(context.global.timeout / 2);
        let (mut recording, start) = (Self { started: Timestamp::now(), ..Self::default() }, Instant::now());
        loop {
            let column = match Box::pin(recording.sample_all(context, window)).await {
                Ok(column) => column,
                Err(error) if recording.timeline.columns.is_empty() => return Err(error),
                Err(error) => {
                    recording.note(error.to_string());
                    tokio::time::sleep(window).await;
                    Column { partial: true, ..Column::default() }
                }
            };
            recording.timeline.push(Column { end: start.elapsed().as_secs_f64(), ..column });
            if is_done() {
                return Ok(recording);
            }
        }
    }

    pub(super) fn note(&mut self, failure: String) {
        if self.failures.len() < MAX_FAILURES {
            self.failures.insert(failure);
        }
    }

    async fn sample_all(&mut self, context: &Context, window: Duration) -> Result<Column, CommandError> {
        // Members and leaders change during a recording.
        let nodes = context.nodes().await?;
        let Answers { told, coverage } = nodes.each(|node| sample(node, window)).await?;
        coverage.failures().for_each(|failure| self.note(failure));
        let sampled_seconds = window.as_secs_f64();
        let mut column = Column { sampled_seconds, partial: coverage.partial, ..Column::default() };
        for (_, (status, samples)) in told {
            for access in samples {
                if let Some(series) = series_of(&access, &status) {
                    column.add(series, &access.key, access.per_second * sampled_seconds);
                }
            }
        }
        Ok(column)
    }
}

async fn sample(node: &Node, window: Duration) -> Result<(NodeStatus, Vec<AccessSample>), CommandError> {
    let request = HeatRequest { window_ms: window.as_millis().max(1) as u32, ..HeatRequest::default() };
    let heat = node.call("heat", move |mut admin| async move {
        let response = admin.heat(request).await?;
        if response.get_ref().window_ms > 0 {
            Ok(response)
        } else {
            Err(Status::unimplemented("this node cannot record a heat map; upgrade it"))
        }
    });
    let (status, heat) = tokio::try_join!(Box::pin(node.status()), Box::pin(heat))?;
    Ok((status, heat.samples))
}

/// `None` for an internal key, and for a follower's copy of a write.
fn series_of(sample: &AccessSample, node: &NodeStatus) -> Option<Series> {
    let (key, is_standalone) = (&sample.key, node.node_id == 0);
    if !is_standalone && key.starts_with(FIRST_OWN_KEY) {
        return None;
    }
    if sample.write {
        let leads =
            |shard: &ShardStatus| shard.leads && shard.start <= *key && (shard.end.is_empty() || *key < shard.end);
        return (is_standalone || node.shards.iter().any(leads)).then_some(Series::Writes);
    }
    Some(match node.tiers.iter().find(|tier| tier.name == sample.tier) {
        Some(tier) => Series::Tier { rank: tier.rank, name: tier.name.clone() },
        None => Series::Memory,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leader_counts_a_write_and_only_a_cluster_has_internal_keys() {
        let led = ShardStatus { start: "m".into(), leads: true, ..ShardStatus::default() };
        let followed = ShardStatus { end: "m".into(), ..ShardStatus::default() };
        let member = NodeStatus { node_id: 1, shards: vec![followed, led], ..NodeStatus::default() };
        let write = |key: &[u8]| AccessSample { key: key.to_vec().into(), write: true, ..AccessSample::default() };
        assert_eq!(series_of(&write(b"m"), &member), Some(Series::Writes));
        assert_eq!(series_of(&write(b"a"), &member), None);
        assert_eq!(series_of(&write(b"\xff\xffnext"), &member), None);
        assert_eq!(series_of(&write(b"\xff\xffnext"), &NodeStatus::default()), Some(Series::Writes));
    }
}
