//! The fuzz target for the log store's keys and values.

use super::batch::Batch;
use super::format::{self, GroupRecord};
use super::segments::frame::{self, Change, FrameBuilder};

/// Keys and payloads round-trip, and a changed value fails its checksum. The input is a key's length, the key and a payload.
pub fn log_store(input: &[u8]) {
    let Some((&length, rest)) = input.split_first() else { return };
    let Some((key, payload)) = rest.split_at_checked(usize::from(length)) else { return };

    if let Some(group) = format::parse_group_key(key) {
        assert_eq!(format::group_key(group).as_slice(), key);
    }
    match (format::parse_owner(key), format::parse_index(key)) {
        (Some((group, incarnation)), Some(index)) => {
            assert_eq!(format::entry_key(group, incarnation, index).as_slice(), key);
        }
        (Some((group, incarnation)), None) => {
            assert_eq!(format::state_key(group, incarnation, key[key.len() - 1]).as_slice(), key);
        }
        (None, index) => assert_eq!(index, None),
    }

    let _ = format::unseal(key, payload);
    let mut value = [format::seal(key, payload).as_slice(), payload].concat();
    assert_eq!(format::unseal(key, &value), Ok(payload));
    let changed = usize::from(length) % value.len();
    value[changed] ^= 1;
    assert!(format::unseal(key, &value).is_err());

    let _ = (frame::parse(input, 0), frame::changes(input).count(), format::parse_store_value(payload));
    let mut builder = FrameBuilder::new(Vec::new(), 0);
    builder.remove(key, payload);
    if let Ok((bytes, checksum)) = builder.finish(1) {
        assert_eq!(frame::parse(&bytes, 1), Some((bytes.as_slice(), checksum)));
        assert_eq!(frame::parse(&bytes, 2), None);
        assert_eq!(frame::changes(&bytes).collect::<Vec<_>>(), [Ok(Change::Remove { from: key, end: payload })]);
    }

    if let Ok(incarnation) = format::parse_store_record(payload) {
        assert!(payload.starts_with(&incarnation.to_be_bytes()));
    }
    if let Ok(record) = GroupRecord::decode(payload) {
        assert_eq!(GroupRecord::decode(&record.encode()), Ok(record));
    }
}
