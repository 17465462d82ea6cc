//! The commands. Each handler validates its arguments in the order that Redis does, so that the same error wins.

mod algebra;
mod bitmaps;
mod blocking;
mod dump;
mod expiry;
mod field_ttls;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod lcs;
mod lists;
mod object;
mod ranges;
mod scripts;
mod sets;
mod shared;
mod sort;
mod sorted_sets;
mod streams;
mod strings;

pub(crate) const GROUPS: &[(&str, &[crate::Command])] = &[
    ("string", strings::COMMANDS),
    ("string", lcs::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", expiry::COMMANDS),
    ("generic", sort::COMMANDS),
    ("hash", hashes::COMMANDS),
    ("set", sets::COMMANDS),
    ("set", algebra::SET_COMMANDS),
    ("sorted-set", sorted_sets::COMMANDS),
    ("sorted-set", ranges::COMMANDS),
    ("sorted-set", algebra::SORTED_SET_COMMANDS),
    ("list", lists::COMMANDS),
];

/// Commands that program version 1 lacks.
pub(crate) const V2_GROUPS: &[(&str, &[crate::Command])] = &[
    ("generic", keys::V2_COMMANDS),
    ("generic", object::OBJECT_COMMANDS),
    ("server", object::MEMORY_COMMANDS),
    ("generic", scripts::listing::COMMANDS),
    ("generic", dump::COMMANDS),
    ("list", blocking::LIST_COMMANDS),
    ("sorted-set", blocking::SORTED_SET_COMMANDS),
    (scripts::GROUP, scripts::COMMANDS),
    ("stream", streams::COMMANDS),
    ("bitmap", bitmaps::COMMANDS),
    ("hyperloglog", hyperloglog::COMMANDS),
    ("geo", geo::COMMANDS),
];

/// Commands that program version 2 lacks.
pub(crate) const V3_GROUPS: &[(&str, &[crate::Command])] = &[("hash", field_ttls::COMMANDS)];
