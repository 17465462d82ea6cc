//! `DUMP` and `RESTORE`.

pub(super) const COMMANDS: &[crate::Command] = &[];
