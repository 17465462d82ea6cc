//! The data that a source has, according to its `INFO`.

/// The names under which Redis and Valkey count the hashes that have fields with a TTL.
const FIELD_TTL_COUNTS: [&str; 2] = ["subexpiry", "keys_with_volatile_items"];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Inventory {
    /// The databases that have keys.
    pub databases: Vec<u64>,
    pub has_field_ttls: bool,
    pub has_libraries: bool,
    pub is_cluster_node: bool,
}

impl Inventory {
    /// `None` if the text does not list the databases.
    pub(super) fn parse(info: &str) -> Option<Self> {
        let fields = || info.lines().filter_map(|line| line.split_once(':'));
        let is_set = |wanted: &str| fields().any(|(name, value)| name == wanted && value != "0");
        let mut counts = fields().flat_map(|(_, value)| value.split(',')).filter_map(|count| count.split_once('='));
        info.contains("# Keyspace").then(|| Self {
            databases: fields().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok()).collect(),
            has_field_ttls: counts.any(|(name, count)| FIELD_TTL_COUNTS.contains(&name) && count != "0"),
            has_libraries: is_set("number_of_libraries"),
            is_cluster_node: is_set("cluster_enabled"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_shows_databases_libraries_and_ttls_of_hash_fields() {
        for (counts, has_field_ttls) in
            [("subexpiry=0", false), ("subexpiry=2", true), ("keys_with_volatile_items=2", true)]
        {
            let info =
                format!("number_of_libraries:2\r\n# Keyspace\r\ndb0:keys=5,expires=1,{counts}\r\ndb20:keys=1\r\n");
            let expected =
                Inventory { databases: vec![0, 20], has_field_ttls, has_libraries: true, is_cluster_node: false };
            assert_eq!(Inventory::parse(&info), Some(expected));
        }
        assert_eq!(Inventory::parse(""), None);
    }
}
