//! Fuzz targets for public parsers. A target takes any bytes, and panics on a finding.
//!
//! Targets for private parsers are in the `fuzz` modules of their crates.

pub mod redis;
#[cfg(test)]
mod replay;

use std::fmt::{Debug, Display};
use std::str::FromStr;
use std::time::Duration;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_crds::notation::{Quantity, duration};
use thermocline_crds::{quantity::ByteSize, time_of_day::TimeOfDay, time_span::TimeSpan};
use thermocline_engine::heat::{HeatConfig, HeatDigest, HeatTracker};
use xxhash_rust::xxh3::xxh3_64;

/// Each block of the chain example's file has distinct keys, which occur in the input.
pub fn chain_file(input: &[u8]) {
    let Ok(blocks) = thermocline_chain::trace::writes(input) else { return };
    let text = String::from_utf8_lossy(input);
    for writes in blocks.map_while(Result::ok) {
        assert!(writes.is_sorted_by(|left, right| left.key < right.key));
        assert!(writes.iter().all(|write| !write.key.is_empty() && text.contains(&write.key)));
    }
}

/// A digest round-trips, and a tracker that merges it still writes a valid one. The input lacks the checksum.
pub fn heat_digest(input: &[u8]) {
    let _ = HeatDigest::decode(input);
    let mut sealed = input.to_vec();
    sealed.extend(xxh3_64(input).to_le_bytes());
    let Ok(digest) = HeatDigest::decode(&sealed) else { return };
    assert_eq!(HeatDigest::decode(&digest.encode()).as_ref(), Ok(&digest));

    // Small limits, which a short input can reach.
    let mut config = HeatConfig { sketch_bytes: 1024, admitted_bytes: 2048, ..HeatConfig::for_fast_tier(0, 0) };
    config.ranges.maximum_ranges = 4;
    let mut tracker = HeatTracker::new(&config, ChaCha8Rng::seed_from_u64(1), Duration::ZERO);
    for now in [60, 86_400].map(Duration::from_secs) {
        tracker.merge_digest(&digest, now);
        // Joins cold ranges.
        tracker.absorb(&[], now);
        assert!(tracker.ranges(now).len() <= config.ranges.maximum_ranges);
        assert_eq!(HeatDigest::decode(&tracker.encode(now, now)).err(), None);
    }
}

/// Sizes, durations and times of day round-trip, and quantities agree with the standard library's numbers.
pub fn quantity(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    round_trip::<ByteSize>(text);
    round_trip::<TimeSpan>(text);
    round_trip::<TimeOfDay>(text);

    let (go, extended) = (duration::parse_go(text), duration::parse(text));
    assert!(go.is_err() || go == extended);

    let quantity = text.parse::<Quantity>().ok();
    if let Ok(integer) = text.parse::<u64>() {
        assert_eq!(quantity.and_then(Quantity::to_u64), Some(integer));
    }
    if let (Some(millis), Ok(float)) = (quantity.and_then(Quantity::to_millis), text.parse::<f64>()) {
        let expected = float * 1000.0;
        assert!((millis as f64 - expected).abs() <= 1.0 + expected * 1e-12, "{text} is {millis}m");
    }
}

fn round_trip<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        assert_eq!(value.to_string().parse::<T>().ok(), Some(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_chain_file_is_refused_or_has_distinct_keys() {
        replay::check("chain-file", chain_file);
    }

    #[test]
    fn edited_rdb_data_is_refused_or_round_trips() {
        replay::check("rdb", redis::rdb);
    }

    #[test]
    fn edited_redis_commands_keep_their_records_intact() {
        replay::check("redis-program", redis::program);
    }

    #[test]
    fn an_edited_heat_digest_is_refused_or_merges() {
        replay::check("heat-digest", heat_digest);
    }

    #[test]
    fn an_edited_quantity_is_refused_or_round_trips() {
        replay::check("quantity", quantity);
    }
}
