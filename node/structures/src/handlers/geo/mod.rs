//! Geospatial commands.

pub(super) const COMMANDS: &[crate::Command] = &[];
