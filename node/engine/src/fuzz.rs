//! Fuzz targets for the engine's private parsers. A target takes any bytes, and panics on a finding.

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

use std::path::Path;

use crate::format::{keys, record};
pub use crate::log::fuzz::log_store;
use crate::replica::ExportManifest;

/// A record and a data key each have exactly one encoding.
pub fn record(input: &[u8]) {
    if let Ok(decoded) = record::decode(input) {
        let mut encoded = Vec::new();
        record::encode_with(decoded.kind, decoded.version, decoded.attributes, decoded.payload, &mut encoded);
        assert_eq!(encoded, input);
    }
    if let Some(key) = keys::decode(input) {
        assert_eq!(keys::encode(key), input);
    }
}

/// A manifest round-trips, and the bounds that an install clears are in order.
pub fn export_manifest(input: &[u8]) {
    let parse = |bytes: &[u8]| ExportManifest::parse(bytes, Path::new("manifest.json")).ok();
    let Some(manifest) = parse(input) else { return };
    let (start, end) = keys::bounds(&manifest.range);
    assert!(start <= end, "{:?}", manifest.range);
    let encoded = serde_json::to_vec(&manifest).unwrap_or_default();
    assert_eq!(parse(&encoded), Some(manifest));
}

#[cfg(test)]
mod tests {
    use super::replay;

    #[test]
    fn an_edited_record_is_refused_or_round_trips() {
        replay::check("record", super::record);
    }

    #[test]
    fn an_edited_log_store_record_is_refused_or_round_trips() {
        replay::check("log-store", super::log_store);
    }

    #[test]
    fn an_edited_export_manifest_is_refused_or_round_trips() {
        replay::check("export-manifest", super::export_manifest);
    }
}
