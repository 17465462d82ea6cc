//! What the folders of nodes hold of earlier objects: records stay in the tiers of their pool, and of their cluster.
//!
//! A cluster that is created anew is that of the data which is there: as another one, its nodes would refuse their folders.
//!
//! A pool may be deleted and created anew under its name. Its nodes then open the folders that are there. Without one of its tiers
//! a node would refuse to open the folder: nobody tells whether the tier is empty until the node has run.

use std::fs;
use std::io;
use std::path::PathBuf;

use thermocline_crds::v1alpha1::ValidatedPool;
use thermocline_node_config::NodeConfig;

use super::kept_config;
use super::layout::Layout;
use crate::revision::Memory;
use crate::roster::pool_of;

/// Why a new pool may not take up the folders that are there. A folder without a store holds no record and is no hindrance.
///
/// # Errors
/// The folder whose configuration cannot be read, and why.
pub(super) fn refusals(layout: &Layout, pool: &ValidatedPool) -> Result<Vec<String>, (PathBuf, io::Error)> {
    let mut wrong = Vec::new();
    for folder in data_folders(layout, pool.name.as_str()) {
        let Some(kept) = kept_config::read(&folder).map_err(|error| (folder, error))? else {
            continue;
        };
        let named = |tier: &str| pool.tiers.iter().any(|named| named.name.as_str() == tier);
        let node = &kept.node;
        for lost in kept.tiers.iter().filter(|tier| !named(&tier.name)) {
            wrong.push(format!(
                "StoragePool/{}: the directory of {node} has tier {} from an earlier pool, and this pool does not list it: {node} would not start if the tier holds records; apply the pool with this tier, and remove the tier once the nodes run and it is empty (a Migration to another tier moves its records)",
                pool.name, lost.name
            ));
        }
    }
    Ok(wrong)
}

/// The id of the cluster whose shards are in the folders, where one of this name had some.
pub(super) fn cluster_id(layout: &Layout, cluster: &str) -> Option<String> {
    node_folders(layout).into_iter().find_map(|folder| {
        let kept = kept_config::read(&folder).ok().flatten()?;
        let is_of_cluster = kept.cluster == cluster && has_store(Some(&kept));
        kept.shards.filter(|_| is_of_cluster).map(|shards| shards.cluster_id)
    })
}

/// The folders of a pool's nodes that hold a store, whether the pool is still there or not.
#[must_use]
pub fn data_folders(layout: &Layout, pool: &str) -> Vec<PathBuf> {
    let held = node_folders(layout).into_iter().filter_map(|folder| {
        let is_node = pool_of(folder.file_name()?.to_str()?) == Some(pool);
        // What cannot be read may hold data.
        let empty = kept_config::read(&folder).is_ok_and(|kept| !has_store(kept.as_ref()));
        (is_node && !empty).then_some(folder)
    });
    held.collect()
}

/// Whether a pool is the cluster's archive, and so keeps running when it is deleted.
///
/// # Errors
/// The controller's state cannot be read.
#[doc(hidden)]
pub fn is_linked_archive(layout: &Layout, pool: &str) -> io::Result<bool> {
    Ok(read_memory(layout)?.rosters.get(pool).is_some_and(|roster| roster.link.is_some()))
}

pub(super) fn read_memory(layout: &Layout) -> io::Result<Memory> {
    match fs::read(layout.memory()) {
        Ok(text) => Ok(serde_json::from_slice(&text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Memory::default()),
        Err(error) => Err(error),
    }
}

fn node_folders(layout: &Layout) -> Vec<PathBuf> {
    let entries = fs::read_dir(layout.nodes()).into_iter().flatten().flatten();
    let mut folders: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    folders.sort();
    folders
}

fn has_store(kept: Option<&NodeConfig>) -> bool {
    kept.is_some_and(|kept| !kept.tiers.is_empty() && kept.root.as_ref().is_none_or(|root| root.exists()))
}
