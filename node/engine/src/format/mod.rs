//! The bytes on disk: data keys, records, the keys of `meta`. See also `docs/internals/format.md`.

pub(crate) mod attributes;
pub(crate) mod keys;
pub(crate) mod meta;
pub(crate) mod record;

#[cfg(test)]
mod documented_test;
