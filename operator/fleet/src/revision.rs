//! Generations that only grow, for what is sent to nodes.
//!
//! A node refuses what is older than what it has. The generation of an object is not enough: when a policy is deleted and
//! another takes its place, the new one may have a smaller generation. So the fleet counts by itself what it wants of each
//! pool, and remembers the count over restarts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thermocline_crds::{Kind, Object};

use crate::followed::Followed;
use crate::migrations::EndedMigration;
use crate::roster::Rosters;

/// What the fleet must remember over a restart of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Memory {
    /// The id of the data that all of this is about.
    pub data: Option<String>,
    /// Whether nodes may hold data: one was to begin the cluster, or has told of a shard.
    pub has_begun: bool,
    /// Per pool, the policy that was wanted last.
    pub policies: BTreeMap<String, Revision>,
    /// Per pool, the settings of tiers that were wanted last.
    pub tiers: BTreeMap<String, Revision>,
    /// Per pool, the objects that its nodes were declared by when they could last be followed.
    pub followed: Followed,
    /// Which nodes the pools have.
    pub rosters: Rosters,
    /// Per uid of a migration and node, the id of the move that was begun.
    pub moves: BTreeMap<String, BTreeMap<String, u64>>,
    /// Per uid of a migration between nodes that has begun, the shard whose leader carries it out as a job.
    pub shard_jobs: BTreeMap<String, u64>,
    /// Migrations of people that have ended, the newest last.
    pub ended: Vec<EndedMigration>,
}

impl Memory {
    /// Forgets everything where the cluster has other data now: that of before is gone, and what was asked of it means nothing.
    pub(crate) fn begin_anew_for(&mut self, objects: &[Object]) {
        let cluster = objects.iter().find(|object| object.kind() == Kind::StorageCluster);
        let Some(id) = cluster.and_then(|cluster| cluster.metadata().uid.clone()) else { return };
        if self.data.as_ref().is_some_and(|data| *data != id) {
            *self = Self::default();
        }
        self.data = Some(id);
    }
}

/// A counted content.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// What was wanted.
    pub content: String,
    /// How many times it changed, from 1.
    pub generation: u64,
}

/// The generation of `content`: the last one if it is the same, else the next.
pub fn generation(revisions: &mut BTreeMap<String, Revision>, pool: &str, content: String) -> u64 {
    let revision = revisions.entry(pool.to_owned()).or_default();
    if revision.generation == 0 || revision.content != content {
        revision.generation += 1;
        revision.content = content;
    }
    revision.generation
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn what_is_remembered_is_forgotten_with_the_data_it_is_about() {
        let cluster = |uid: &str| {
            let text = format!(
                "{{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {{name: demo, uid: {uid}}}, spec: {{version: 0.1.0}}}}"
            );
            vec![Object::from_yaml(&text).unwrap()]
        };
        let jobs = || [("m".to_owned(), 7)].into();
        let mut memory = Memory { shard_jobs: jobs(), ..Memory::default() };
        for objects in [cluster("a"), vec![], cluster("a")] {
            memory.begin_anew_for(&objects);
            assert_eq!(memory.shard_jobs, jobs());
        }
        memory.begin_anew_for(&cluster("b"));
        assert_eq!(memory, Memory { data: Some("b".to_owned()), ..Memory::default() });
    }

    #[test]
    fn a_generation_grows_with_every_change_and_never_comes_back() {
        let mut revisions = BTreeMap::new();
        let mut of = |content: &str| generation(&mut revisions, "main", content.to_owned());
        assert_eq!([of("a"), of("a"), of("b"), of("a")], [1, 1, 2, 3]);
    }
}
