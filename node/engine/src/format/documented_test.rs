//! Compares the JSON files, keys of `meta`, marks and hashes that the code writes with fixed bytes.
//! Data keys, records, heat digests and the log store have such tests beside their source.
#![allow(clippy::unwrap_used)]

use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::meta;
use crate::mover::journal::JournalEntry;
use crate::range::KeyRange;
use crate::replica::{ExportFile, ExportManifest, LogicalHash};
use crate::synced_mark::SyncedMark;
use crate::tier::{Medium, StoreIdentity, TierId, TierIdentity};

/// Written as documented, and read back from that.
fn is_written_as<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(
    value: &T,
    documented: serde_json::Value,
) {
    assert_eq!(serde_json::to_value(value).unwrap(), documented);
    assert_eq!(&serde_json::from_value::<T>(documented).unwrap(), value);
}

#[test]
fn identity_files_are_as_documented() {
    let tier = TierIdentity {
        format: 1,
        store: TierId(0xab),
        id: TierId(0x0123_4567_89ab_cdef),
        name: "hot".to_owned(),
        rank: 0,
        medium: Medium::Nvme,
        path: PathBuf::from("/disks/hot"),
    };
    let documented = json!({
        "format": 1, "store": "00000000000000ab", "id": "0123456789abcdef",
        "name": "hot", "rank": 0, "medium": "NVMe", "path": "/disks/hot",
    });
    is_written_as(&tier, documented.clone());
    assert_eq!(tier.column_family(), "tier-0123456789abcdef");
    let store = StoreIdentity { format: 1, store: TierId(0xab), tiers: vec![tier] };
    is_written_as(&store, json!({ "format": 1, "store": "00000000000000ab", "tiers": [documented] }));
}

#[test]
fn keys_of_meta_are_as_documented() {
    let single =
        [meta::STORE, meta::VERSION_CEILING, meta::LEASE_GENERATION, meta::HEAT, meta::SWEPT_TIER, meta::SYNCED];
    assert_eq!(single, [[1], [2], [3], [5], [6], [7]]);
    assert_eq!(meta::journal(0x0102), [4, 0, 0, 0, 0, 0, 0, 1, 2]);
    assert_eq!(meta::caller(b"applied"), b"\x10applied");
}

#[test]
fn journal_entries_are_as_documented() {
    let (from, to) = (TierId(1), TierId(2));
    let range = KeyRange::new("a", "b").unwrap();
    let bounds = json!({ "start": [97], "end": [98] });
    is_written_as(
        &JournalEntry::Copying { range: range.clone(), from, to },
        json!({ "step": "copying", "range": bounds, "from": "0000000000000001", "to": "0000000000000002" }),
    );
    is_written_as(
        &JournalEntry::Dropping { range: range.clone(), from },
        json!({ "step": "dropping", "range": bounds, "from": "0000000000000001" }),
    );
    is_written_as(&JournalEntry::Wiping { range }, json!({ "step": "wiping", "range": bounds }));
    is_written_as(
        &JournalEntry::Installing { range: KeyRange::all() },
        json!({ "step": "installing", "range": { "start": [], "end": null } }),
    );
}

#[test]
fn the_manifest_of_an_export_is_as_documented() {
    let manifest = ExportManifest {
        format: 1,
        range: KeyRange::all(),
        files: vec![ExportFile { name: "0010-1.sst".to_owned(), rank: 10, records: 2, bytes: 3, checksum: 4 }],
        logical_hash: LogicalHash { hash: 5, records: 2, bytes: 6 },
        highest_version: 7,
    };
    let documented = json!({
        "format": 1,
        "range": { "start": [], "end": null },
        "files": [{ "name": "0010-1.sst", "rank": 10, "records": 2, "bytes": 3, "checksum": 4 }],
        "logical_hash": { "hash": 5, "records": 2, "bytes": 6 },
        "highest_version": 7,
    });
    is_written_as(&manifest, documented);
}

#[test]
fn the_logical_hash_is_over_the_documented_bytes() {
    let mut bytes = Vec::new();
    for (key, version, value) in [(&b"a"[..], 7_u64, &b"xy"[..]), (b"bc", 8, b"")] {
        bytes.extend_from_slice(&(key.len() as u64).to_be_bytes());
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(&version.to_be_bytes());
        bytes.extend_from_slice(&(value.len() as u64).to_be_bytes());
        bytes.extend_from_slice(value);
    }
    let records = [(&b"a"[..], 7, &b"xy"[..]), (b"bc", 8, b"")];
    let hash = LogicalHash::of(records.into_iter());
    assert_eq!(hash, LogicalHash { hash: xxh3_128(&bytes), records: 2, bytes: 5 });
}

#[test]
fn the_mark_of_what_was_synced_is_as_documented() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("synced");
    SyncedMark::open(&path).unwrap().write(0x0102).unwrap();
    let number = [0, 0, 0, 0, 0, 0, 1, 2];
    assert_eq!(std::fs::read(&path).unwrap(), [number, xxh3_64(&number).to_be_bytes()].concat());
}
