//! What is told of an object that no round gets to.

use jiff::Timestamp;
use thermocline_crds::Object;
use thermocline_crds::condition::{self, ConditionType, Verdict};
use thermocline_crds::reasons::Reason;

/// The object, saying that it is not ready and why; `None` where it says so already, or is a move that has ended.
#[must_use]
pub fn unfollowed(mut object: Object, reason: Reason, why: &str, now: Timestamp) -> Option<Object> {
    let generation = object.metadata().generation;
    // The kinds have these two fields in common, and no type.
    macro_rules! judged {
        ($of_a_kind:expr) => {{
            let status = $of_a_kind.status.get_or_insert_default();
            status.observed_generation = generation;
            &mut status.conditions
        }};
    }
    let conditions = match &mut object {
        Object::StorageCluster(cluster) => judged!(cluster),
        Object::StorageTier(tier) => judged!(tier),
        Object::StoragePool(pool) => judged!(pool),
        Object::StorageNode(node) => judged!(node),
        Object::MigrationPolicy(policy) => judged!(policy),
        Object::Migration(ended) if ended.status.as_ref().is_some_and(|status| status.phase.is_final()) => return None,
        Object::Migration(migration) => judged!(migration),
    };
    condition::set(conditions, ConditionType::Ready, Verdict::False, reason, why, generation, now).then_some(object)
}
