//! The commands. Each handler validates its arguments in the order that Redis does, so that the same error wins.

mod algebra;
mod expiry;
mod hashes;
mod keys;
mod lcs;
mod lists;
mod ranges;
mod sets;
mod shared;
mod sort;
mod sorted_sets;
mod strings;

pub(crate) use sort::destination as sort_destination;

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
