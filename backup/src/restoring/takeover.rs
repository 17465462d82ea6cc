//! Decides whether another command has taken over the keys of a running restore. Pure.

use thermocline_proto::v1::RestoreState;

/// `ours` is the state that this process stored last. Restores of disjoint prefixes share one stored state, and do not conflict.
pub(super) fn supersedes(stored: &RestoreState, ours: &RestoreState) -> bool {
    if stored.backup_id == ours.backup_id {
        return stored.generation > ours.generation || stored.pages < ours.pages;
    }
    let (theirs, ours) = (destination(&stored.backup_id), destination(&ours.backup_id));
    theirs.starts_with(ours) || ours.starts_with(theirs)
}

/// The escaped prefix from `Selection::id_suffix`. Empty for a whole backup.
fn destination(id: &str) -> &str {
    id.strip_suffix('"').and_then(|id| id.rsplit_once(" as \"")).map_or("", |(_, prefix)| prefix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restoring::selection::{KeyChoice, Selection};

    fn state(id: &str, prefix: Option<&str>, pages: u64) -> RestoreState {
        let keys = prefix.map_or(KeyChoice::All, |from| KeyChoice::Prefix { from: from.to_owned(), to: None });
        let suffix = Selection::new(&keys).unwrap().id_suffix();
        RestoreState { backup_id: format!("{id}{suffix}"), pages, ..RestoreState::default() }
    }

    #[test]
    fn a_restart_or_another_restore_of_the_same_keys_takes_over() {
        for (stored, prefix, expected) in [
            (state("one", None, 2), None, false),
            (state("one", None, 3), None, false),
            (state("one", None, 0), None, true),
            (RestoreState { generation: 1, ..state("one", None, 2) }, None, true),
            (state("two", None, 2), None, true),
            (state("two", Some("a/"), 0), Some("a/b"), true),
            (state("two", Some("a/b"), 0), Some("a/"), true),
            (state("two", Some("b as "), 0), Some("a/"), false),
        ] {
            assert_eq!(supersedes(&stored, &state("one", prefix, 2)), expected, "{stored:?}");
        }
    }
}
