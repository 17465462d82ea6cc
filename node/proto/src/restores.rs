//! How restores are shown to people.

use std::fmt;

use crate::FIRST_OWN_KEY;
use crate::v1::restore_report::Restore;
use crate::v1::{RestoreReport, RestoreState, RestoredKeys, UnfinishedRestores};

impl fmt::Display for RestoredKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, last)) = self.ranges.first().zip(self.ranges.last()) else {
            return match self.prefix.as_str() {
                "" => formatter.write_str("all keys"),
                prefix => write!(formatter, "keys with the prefix {prefix:?}"),
            };
        };
        write!(formatter, "keys from \"{}\" ", first.start.escape_ascii())?;
        if last.end == FIRST_OWN_KEY {
            formatter.write_str("on")
        } else {
            write!(formatter, "to \"{}\"", last.end.escape_ascii())
        }
    }
}

impl From<UnfinishedRestores> for RestoreReport {
    fn from(list: UnfinishedRestores) -> Self {
        let report = |state: RestoreState| {
            let keys = state.keys.unwrap_or_default();
            Restore { source: state.backup_name, keys: keys.to_string(), whole: keys == RestoredKeys::default() }
        };
        Self { revision: list.revision, unfinished: list.restores.into_iter().map(report).collect() }
    }
}
