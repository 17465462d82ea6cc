//! Blocking pops.

pub(super) const LIST_COMMANDS: &[crate::Command] = &[];
pub(super) const SORTED_SET_COMMANDS: &[crate::Command] = &[];
