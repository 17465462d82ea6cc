//! What arrives for a node that has no room for it.
#![allow(clippy::unwrap_used)]
use thermocline_engine::{DeviceProbe, DeviceSpace, Durability, EngineOptions, Environment, Medium, TierSpec};

use super::*;

const RESERVE: u64 = 1 << 20;

/// Every device has this much free.
struct Free(u64);

impl DeviceProbe for Free {
    fn space(&self, _: &Path) -> std::io::Result<DeviceSpace> {
        Ok(DeviceSpace { total: 1 << 40, free: self.0 })
    }

    // The export comes from elsewhere.
    fn is_one_device(&self, _: &Path, _: &Path) -> std::io::Result<bool> {
        Ok(false)
    }
}

fn open(folder: &Path, free: u64) -> Engine {
    let mut tier = TierSpec::new("hot", 0, Medium::Nvme, folder.join("hot"), 1 << 30);
    tier.settings.reserve_bytes = RESERVE;
    let mut options = EngineOptions::new(vec![tier], 64 << 20);
    options.background_moves = false;
    Engine::open(options, Environment { probe: Arc::new(Free(free)), ..Environment::system(7) }).unwrap()
}

#[test]
fn a_snapshot_larger_than_what_a_tier_may_take_is_refused_before_consensus_has_it() {
    let folder = tempfile::tempdir().unwrap();
    let export = folder.path().join("export");
    let source = open(&folder.path().join("source"), 1 << 39);
    source.put(b"key", &[7; 100_000], Durability::Wal).unwrap();
    source.export(&KeyRange::all(), &export).unwrap();
    // Both serve; one has less over its reserve than the file takes.
    for (over, refused) in [(1 << 30, None), (100, Some(Code::ResourceExhausted))] {
        let node = open(&folder.path().join(over.to_string()), RESERVE + over);
        assert_eq!(node.health(), Health::Serving);
        assert_eq!(staged(&node, &export, Effort::Full).err().map(|status| status.code()), refused, "{over}");
    }
}

#[test]
fn a_table_that_was_damaged_on_its_way_is_refused_before_consensus_has_it() {
    let folder = tempfile::tempdir().unwrap();
    let (export, engine) = (folder.path().join("export"), open(&folder.path().join("store"), 1 << 39));
    engine.put(b"key", b"value", Durability::Wal).unwrap();
    let table = export.join(&engine.export(&KeyRange::all(), &export).unwrap().files[0].name);
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[10] ^= 1;
    std::fs::write(&table, bytes).unwrap();
    let refusal = staged(&engine, &export, Effort::Light).unwrap_err();
    assert!(refusal.code() == Code::FailedPrecondition && refusal.message().contains("corrupt"), "{refusal}");
}

#[test]
fn a_snapshot_is_not_taken_for_damaged_where_the_node_stops_while_it_is_checked() {
    let folder = tempfile::tempdir().unwrap();
    let (export, engine) = (folder.path().join("export"), open(&folder.path().join("store"), 1 << 39));
    engine.put(b"key", &[7; 1 << 20], Durability::Wal).unwrap();
    engine.export(&KeyRange::all(), &export).unwrap();
    engine.clone().close().unwrap();
    assert_eq!(staged(&engine, &export, Effort::Light).unwrap_err().code(), Code::Unavailable);
}
