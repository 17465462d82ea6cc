//! The condition FiltersFit.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use thermocline_crds::condition::{self, CapacityCondition, CapacityReason};

use super::View;
use crate::desired::DesiredNode;

impl View<'_> {
    /// Names the node that needs the most memory. The condition is absent until a node first needs more than it has.
    pub(super) fn filters_fit(
        &self,
        to: &mut Vec<Condition>,
        nodes: &[(&String, &DesiredNode)],
        generation: Option<i64>,
    ) {
        let about = CapacityCondition::FiltersFit.as_str();
        let needs = nodes.iter().filter_map(|(name, _)| Some((self.statuses.get(*name)?.memory_needed_bytes, *name)));
        let Some((bytes, node)) = needs.max() else { return };
        let (reason, message) = if bytes > 0 {
            let remedy =
                format!("raise the pool's resources.limits.memory to {}Mi, or add nodes", bytes.div_ceil(1 << 20));
            (
                CapacityReason::FiltersExceedMemory,
                format!("the filters and indexes of {node} exceed its memory: {remedy}"),
            )
        } else if to.iter().any(|one| one.type_ == about) {
            (CapacityReason::WithinLimits, "filters and indexes fit in memory".to_owned())
        } else {
            return;
        };
        condition::set_named(to, about, (bytes == 0).into(), reason.as_str(), message, generation, self.now);
    }
}
