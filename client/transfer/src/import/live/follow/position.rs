//! The state of the source at one moment, according to its `INFO`. Pure.

use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Offsets are comparable only under the same replication id.
    pub id: String,
    pub offset: u64,
    /// The number of keys by database, including those that have expired and are not deleted yet.
    pub keys: BTreeMap<u64, u64>,
}

impl Position {
    pub(super) fn parse(info: &str) -> Option<Self> {
        let fields = || info.lines().filter_map(|line| line.split_once(':'));
        let field = |wanted: &str| fields().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        let keys = |(name, value): (&str, &str)| {
            let count = value.strip_prefix("keys=")?.split(',').next()?;
            Some((name.strip_prefix("db")?.parse().ok()?, count.parse().ok()?))
        };
        Some(Self {
            id: field("master_replid")?.to_owned(),
            offset: field("master_repl_offset")?.parse().ok()?,
            keys: fields().filter_map(keys).collect(),
        })
    }
}

/// The source's Unix time.
pub(super) fn time_ms(info: &str) -> Option<i64> {
    Some(info.lines().find_map(|line| line.strip_prefix("server_time_usec:"))?.parse::<i64>().ok()? / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_shows_the_offset_and_the_keys() {
        let info =
            "master_replid:abc\r\nmaster_replid2:0\r\nmaster_repl_offset:42\r\ndb0:keys=5,expires=1\r\ndb20:keys=1\r\n";
        assert_eq!(
            Position::parse(info),
            Some(Position { id: "abc".into(), offset: 42, keys: [(0, 5), (20, 1)].into() })
        );
        assert_eq!(Position::parse("db0:keys=5"), None);
    }
}
