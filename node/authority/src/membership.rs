//! The rules for a change of membership. Pure.

use thermocline_authority_client::validation::{Invalid, require};
use thermocline_proto::authority::v1::{Member, Membership};

use crate::Options;

/// The index of the member with this key.
pub(crate) fn seat_of(membership: &Membership, public_key: &[u8]) -> Option<usize> {
    membership.members.iter().position(|member| member.public_key == public_key)
}

/// The index of the configured validator, whatever its key.
pub(crate) fn configured_seat(membership: &Membership, options: &Options) -> Result<usize, Invalid> {
    let Options { name, cell, witness, .. } = options;
    require(
        membership.cell == *cell,
        &format!("the cell is {:?}, but {name} is configured for {cell:?}", membership.cell),
    )?;
    let seat = membership.members.iter().position(|member| member.name == *name && member.witness == *witness);
    let role = if *witness { "witness" } else { "data validator" };
    seat.ok_or_else(|| Invalid(format!("the membership has no {role} named {name}")))
}

/// Only keys change, and one per epoch: the cell tolerates one validator without state.
pub(crate) fn check_successor(current: &Membership, next: &Membership) -> Result<(), Invalid> {
    let pairs = || current.members.iter().zip(&next.members);
    let same_seat = |(a, b): (&Member, &Member)| a.name == b.name && a.address == b.address && a.witness == b.witness;
    require(pairs().all(same_seat), "the validators' order, names, addresses and roles cannot change")?;
    let replaced = pairs().filter(|(a, b)| a.public_key != b.public_key).count() as u64;
    require(replaced <= next.epoch.saturating_sub(current.epoch), "each replaced key needs a new epoch of its own")
}
