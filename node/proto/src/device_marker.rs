//! The keys of the records in which mobile stores track their batches. Listings leave them out, because they are not text.

/// Stands between a store's prefix and the device's id.
pub const SEPARATOR: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xffdevice/";

/// Whether a key is a device's marker.
#[must_use]
pub fn is_marker(key: &[u8]) -> bool {
    contains(key, SEPARATOR)
}

/// Whether a range asks for the markers of a prefix, as a scan of the prefix and [`SEPARATOR`] does.
#[must_use]
pub fn is_marker_range(start: &[u8], end: &[u8]) -> bool {
    let stem = &SEPARATOR[..SEPARATOR.len() - 1];
    contains(start, stem) && contains(end, stem)
}

fn contains(key: &[u8], part: &[u8]) -> bool {
    key.contains(&0xff) && key.windows(part.len()).any(|window| window == part)
}
