//! Where the keys of a Redis server or an RDB file go.

use thermocline_client::DisplayKey;
use thermocline_structures::keys::{DATABASES, MAX_NAME_BYTES};

/// A key of the source in a message.
pub(crate) fn key_label(database: u64, name: &[u8]) -> String {
    match database {
        0 => DisplayKey(name).to_string(),
        _ => format!("{} of database {database}", DisplayKey(name)),
    }
}

/// The cluster's database of that number, or the reason to skip its keys.
pub(super) fn checked_database(database: u64) -> Result<u8, &'static str> {
    u8::try_from(database).ok().filter(|database| *database < DATABASES).ok_or("only the databases 0 to 15 exist")
}

/// A key's name in the cluster, or the reason to skip it.
pub(super) fn prefixed_name(prefix: &[u8], name: &[u8]) -> Result<Vec<u8>, &'static str> {
    Some([prefix, name].concat()).filter(|name| name.len() <= MAX_NAME_BYTES).ok_or("its name exceeds 64 KiB")
}
