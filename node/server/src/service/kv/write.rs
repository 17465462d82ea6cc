//! Checks the form of a batch of writes.

use bytes::Bytes;
use thermocline_engine::Condition;
use thermocline_proto::v1;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::mutation::Kind;

use crate::service::{Rejection, limits};

/// A batch after its form was checked.
#[derive(Debug, Clone)]
pub(super) struct Parts {
    /// Keys with their values; no value: a delete.
    pub(super) mutations: Vec<(Bytes, Option<Bytes>)>,
    pub(super) conditions: Vec<Condition>,
    /// Bytes of keys and values.
    pub(super) held: usize,
}

impl Parts {
    /// Bytes of the keys and values that are put.
    pub(super) fn put_bytes(&self) -> u64 {
        self.mutations.iter().filter_map(|(key, value)| Some((key.len() + value.as_ref()?.len()) as u64)).sum()
    }

    pub(super) fn largest_value(&self) -> usize {
        self.mutations.iter().filter_map(|(_, value)| value.as_ref()).map(Bytes::len).max().unwrap_or(0)
    }
}

pub(super) fn parse(conditions: Vec<v1::Condition>, mutations: Vec<v1::Mutation>) -> Result<Parts, Rejection> {
    limits::at_most("mutations", "mutations", mutations.len(), limits::MAX_MUTATIONS)?;
    limits::at_most("conditions", "conditions", conditions.len(), limits::MAX_CONDITIONS)?;
    if mutations.is_empty() && conditions.is_empty() {
        return Err(Rejection::Missing {
            field: "mutations".to_owned(),
            allowed: "specify at least one mutation or condition",
        });
    }
    let mutations = mutations
        .into_iter()
        .enumerate()
        .map(|(index, mutation)| mutation_parts(index, mutation))
        .collect::<Result<Vec<_>, _>>()?;
    let conditions = conditions
        .into_iter()
        .enumerate()
        .map(|(index, condition)| condition_parts(index, condition))
        .collect::<Result<Vec<_>, _>>()?;
    let written: usize = mutations.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum();
    limits::at_most("mutations", "bytes of keys and values", written, limits::MAX_BATCH_BYTES)?;
    let asked: usize = conditions.iter().map(|condition| condition.key().len()).sum();
    Ok(Parts { mutations, conditions, held: written + asked })
}

fn mutation_parts(index: usize, mutation: v1::Mutation) -> Result<(Bytes, Option<Bytes>), Rejection> {
    let field = format_args!("mutations[{index}]");
    let (key, value) = match mutation.kind {
        Some(Kind::Put(put)) => (put.key, Some(put.value)),
        Some(Kind::Delete(delete)) => (delete.key, None),
        None => {
            return Err(Rejection::Missing { field: format!("{field}.kind"), allowed: "it must be a put or a delete" });
        }
    };
    limits::named(format_args!("{field}.key"), |name| limits::key(name, &key))?;
    if let Some(value) = &value {
        limits::named(format_args!("{field}.value"), |name| limits::value(name, value))?;
    }
    Ok((key, value))
}

fn condition_parts(index: usize, condition: v1::Condition) -> Result<Condition, Rejection> {
    let field = format_args!("conditions[{index}]");
    limits::named(format_args!("{field}.key"), |name| limits::key(name, &condition.key))?;
    match condition.expected {
        Some(Expected::Absent(true)) => Ok(Condition::Absent(condition.key)),
        Some(Expected::Exists(true)) => Ok(Condition::Exists(condition.key)),
        Some(Expected::VersionEquals(version)) => Ok(Condition::VersionEquals(condition.key, version)),
        Some(Expected::Absent(false) | Expected::Exists(false)) => Err(Rejection::Unknown {
            field: format!("{field}.expected"),
            actual: "false".to_owned(),
            allowed: "absent and exists must be true where they are set".to_owned(),
        }),
        None => Err(Rejection::Missing {
            field: format!("{field}.expected"),
            allowed: "it must be absent, exists or version_equals",
        }),
    }
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
