//! Disks of a node: files with a file system behind loop devices, offered as local volumes. All are one physical disk: what is
//! called NVMe here is no faster than what is called HDD, unless a test throttles it.

use std::fs::{self, File};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::command::run;
use crate::plan::NodePlan;

/// Media with the size of their disks in GiB, and how many a node has. Thin: a file takes what was written. A released local volume
/// is not bound again by itself, so there are many of the one that claims get where they name none.
const MEDIA: [(&str, u64, u8); 3] = [("nvme", 2, 4), ("ssd", 4, 30), ("hdd", 8, 4)];

/// Makes and mounts a node's disks; the volumes that offer them. Nothing where they are there.
pub fn make(node: &NodePlan) -> Result<Vec<Value>> {
    let mut volumes = Vec::new();
    for (medium, gib, disks) in MEDIA {
        for number in 1..=disks {
            let name = format!("{medium}-{number}");
            let mount = node.root().join("disks").join(&name);
            if !mount.exists() {
                fs::create_dir_all(&mount).with_context(|| format!("make {}", mount.display()))?;
                let file = mount.with_extension("image");
                File::create(&file)?.set_len(gib << 30)?;
                // A sparse file reads as zeros, so neither the journal nor the inode tables need zeroing.
                let lazy = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";
                run("mkfs.ext4", ["-q", "-m0", "-E", lazy, &file.display().to_string()])?;
                run("mount", ["-o", "loop,noinit_itable", &file.display().to_string(), &mount.display().to_string()])?;
            }
            volumes.push(volume(node, &name, medium, gib));
        }
    }
    Ok(volumes)
}

/// The storage classes that hand them out.
pub fn classes() -> Vec<Value> {
    let class = |(medium, ..): (&str, u64, u8)| {
        let default = json!({"storageclass.kubernetes.io/is-default-class": (medium == "ssd").to_string()});
        json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
            "metadata": {"name": format!("local-{medium}"), "annotations": default},
            "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer",
            // It can be asked for; nobody does it.
            "allowVolumeExpansion": medium == "ssd",
        })
    };
    MEDIA.map(class).to_vec()
}

fn volume(node: &NodePlan, name: &str, medium: &str, gib: u64) -> Value {
    let here = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name()]}]);
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": format!("{}-{name}", node.name()), "labels": {"medium": medium}},
        "spec": {
            "capacity": {"storage": format!("{gib}Gi")}, "accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
            "persistentVolumeReclaimPolicy": "Retain", "storageClassName": format!("local-{medium}"),
            "local": {"path": node.root().join("disks").join(name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": here}]}},
        },
    })
}
