//! Whether a source has taken writes, according to its `INFO`. Its replication offset would move only while it has a replica.

#[derive(Debug, Clone, Copy)]
pub(super) struct Changes {
    /// A save resets the count.
    unsaved: u64,
    saved_at: u64,
}

impl Changes {
    pub(super) fn parse(info: &str) -> Option<Self> {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        Some(Self { unsaved: field("rdb_changes_since_last_save:")?, saved_at: field("rdb_last_save_time:")? })
    }

    /// `None` if a save may hide the writes.
    pub(super) fn has_grown_since(self, before: Self) -> Option<bool> {
        if self.saved_at == before.saved_at {
            Some(self.unsaved != before.unsaved)
        } else {
            (self.unsaved > 0).then_some(true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_save_can_hide_writes() {
        let at = |(unsaved, saved_at)| {
            Changes::parse(&format!("rdb_changes_since_last_save:{unsaved}\r\nrdb_last_save_time:{saved_at}\r\n"))
                .unwrap()
        };
        let found = [(5, 1), (6, 1), (5, 2), (0, 2)].map(|after| at(after).has_grown_since(at((5, 1))));
        assert_eq!(found, [Some(false), Some(true), Some(true), None]);
    }
}
