//! The rules for requests and memberships. Pure. Validators vote by them, so all validators of a cell must have the same rules.

use std::collections::HashSet;

use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{Change, ChangeKind, Membership, Shipment};
use thermocline_proto::v1::RecordType;
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use tonic::codegen::http::uri::Authority;

use crate::VALIDATORS;

/// The largest encoded write body.
pub const MAX_WRITE_BYTES: usize = 12 << 20;
/// The most changes in a shipment.
pub const MAX_CHANGES: usize = 128 << 10;
/// The most versions that one read asks for.
pub const MAX_VERSIONS: usize = 1024;
/// A bound may be the successor of the longest key.
const MAX_BOUND_BYTES: usize = MAX_KEY_BYTES + 1;
const MAX_NAME_BYTES: usize = 512;

/// The rule that a message breaks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

impl From<Invalid> for tonic::Status {
    fn from(invalid: Invalid) -> Self {
        Self::invalid_argument(invalid.0)
    }
}

/// # Errors
/// With `rule`, unless it holds.
pub fn require(holds: bool, rule: &str) -> Result<(), Invalid> {
    if holds { Ok(()) } else { Err(Invalid(rule.to_owned())) }
}

/// # Errors
/// When the shipment is too large, does not advance its range, or has an invalid change.
pub fn check_shipment(shipment: &Shipment) -> Result<(), Invalid> {
    check_range(&shipment.start, &shipment.end)?;
    require(shipment.through > shipment.after, "a shipment's `through` must be above its `after`")?;
    require(shipment.changes.len() <= MAX_CHANGES, "a shipment has at most 131072 changes")?;
    shipment.changes.iter().enumerate().try_for_each(|(index, change)| {
        check_change(change, shipment).map_err(|invalid| Invalid(format!("change {index}: {invalid}")))
    })
}

/// # Errors
/// When an encoded write body is too large.
pub fn check_write_size(body: &[u8]) -> Result<(), Invalid> {
    require(body.len() <= MAX_WRITE_BYTES, "a shipment has at most 12 MiB")
}

fn check_change(change: &Change, shipment: &Shipment) -> Result<(), Invalid> {
    require(ChangeKind::try_from(change.kind).is_ok(), "the kind is unknown")?;
    require(RecordType::try_from(change.r#type).is_ok(), "the record type is unknown")?;
    require(shipment.start <= change.key && change.key < shipment.end, "the key is outside the shipment's range")?;
    require(change.kind() == ChangeKind::Put || change.value.is_empty(), "a delete has no value")?;
    if change.kind() == ChangeKind::DeleteRange {
        check_range(&change.key, &change.end)?;
        return require(change.end <= shipment.end, "the range ends outside the shipment's range");
    }
    check_key(&change.key)?;
    require(change.end.is_empty(), "only a range delete has an end")?;
    require(change.value.len() <= MAX_VALUE_BYTES, "a value has at most 8 MiB")
}

/// # Errors
/// When a key, range or limit is invalid.
pub fn check_query(query: &Kind) -> Result<(), Invalid> {
    let check_count = |count| require((1..=MAX_VERSIONS).contains(&count), "a read asks for 1 to 1024 versions");
    match query {
        Kind::Positions(query) => check_range(&query.start, &query.end),
        Kind::History(query) => check_key(&query.key).and_then(|()| check_count(query.limit as usize)),
        Kind::Scan(query) => {
            let longest = query.start.len().max(query.end.len()).max(query.cursor.len());
            require(longest <= MAX_BOUND_BYTES, "a range bound or cursor has at most 4097 bytes")?;
            require(query.end.is_empty() || query.start <= query.end, "a range's end must not be below its start")?;
            require(query.cursor.is_empty() || query.height > 0, "a cursor needs the height of its page")?;
            check_count(query.limit as usize)
        }
        Kind::Export(query) => require(
            query
                .cursor
                .as_ref()
                .is_none_or(|at| at.index > 0 && at.source.len() == 32 && at.row.len() <= MAX_KEY_BYTES),
            "the cursor is not the `next` of a page",
        ),
        Kind::Fetch(query) => {
            check_count(query.versions.len())?;
            query.versions.iter().try_for_each(|version| check_key(&version.key))
        }
    }
}

/// # Errors
/// Unless the membership has three data validators and a witness, each with its own name, key and address.
pub fn check_membership(membership: &Membership) -> Result<(), Invalid> {
    let members = &membership.members;
    require(membership.epoch > 0, "epochs start at 1")?;
    require(members.len() == VALIDATORS, "a cell has four validators")?;
    require(members.iter().filter(|member| member.witness).count() == 1, "a cell has one witness")?;
    let (mut names, mut keys, mut addresses) = (HashSet::new(), HashSet::new(), HashSet::new());
    members.iter().try_for_each(|member| {
        require((1..=MAX_NAME_BYTES).contains(&member.name.len()), "a validator's name has 1 to 512 bytes")?;
        require(member.public_key.len() == 32, "a public key has 32 bytes")?;
        check_address(&member.address)?;
        let is_new = names.insert(&member.name) && keys.insert(&member.public_key) && addresses.insert(&member.address);
        require(is_new, "two validators have the same name, key or address")
    })
}

pub(crate) fn check_address(address: &str) -> Result<(), Invalid> {
    let is_complete = |parsed: Authority| !parsed.host().is_empty() && parsed.port_u16().is_some();
    let is_valid = address.len() <= MAX_NAME_BYTES && !address.contains('@') && address.parse().is_ok_and(is_complete);
    require(is_valid, &format!("the validator address {address:?} is not HOST:PORT"))
}

fn check_key(key: &[u8]) -> Result<(), Invalid> {
    require(!key.is_empty() && key.len() <= MAX_KEY_BYTES, "a key has 1 to 4096 bytes")
}

fn check_range(start: &[u8], end: &[u8]) -> Result<(), Invalid> {
    require(start.len().max(end.len()) <= MAX_BOUND_BYTES, "a range bound has at most 4097 bytes")?;
    require(start < end, "a range's end must be above its start")
}
