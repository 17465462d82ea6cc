//! Decides how a new state of a restore changes the list of those that fence clients. Pure.

use thermocline_cluster::Slot;
use thermocline_kv::restore_fence::stored_ranges;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::v1::{RestoreState, RestoredKeys};

/// Every greeting carries the list.
const MAX_RESTORES: usize = 32;

/// The list with `state`, or why that restore must not run.
pub(super) fn updated(list: &[RestoreState], slot: Slot, state: &RestoreState) -> Result<Vec<RestoreState>> {
    // A caller of an earlier release names no keys. It raises no fence, but may finish a restore that has one.
    let continued = list.iter().find(|listed| match slot {
        Slot::Whole => listed.keys == Some(RestoredKeys::default()),
        Slot::Partial => listed.backup_id == state.backup_id,
    });
    let Some(keys) = state.keys.as_ref().or_else(|| continued?.keys.as_ref()) else { return Ok(list.to_vec()) };
    let (mut own, mut updated) =
        ((!state.done).then(|| RestoreState { keys: Some(keys.clone()), ..state.clone() }), Vec::new());
    for listed in list {
        match &listed.keys {
            Some(theirs) if theirs == keys => updated.extend(own.take()),
            Some(theirs) if !state.done && overlap(keys, theirs) => {
                // Only a restore that deletes all of the other's keys leaves no part of it behind.
                let may_replace = state.generation > 0 && (slot == Slot::Whole || *theirs != RestoredKeys::default());
                if !may_replace || !covers(keys, theirs) {
                    return Err(ErrorKind::Precondition.error("another restore of some of these keys is unfinished; finish it, or run `thermoctl restore` with --abandon"));
                }
            }
            _ => updated.push(listed.clone()),
        }
    }
    updated.extend(own);
    if updated.len() > MAX_RESTORES {
        return Err(ErrorKind::Precondition
            .error(format!("{MAX_RESTORES} restores are unfinished; finish or abandon one first")));
    }
    Ok(updated)
}

/// The ranges of any two prefixes share the hashed keys, so prefixes are compared as text.
fn overlap(one: &RestoredKeys, other: &RestoredKeys) -> bool {
    if !one.prefix.is_empty() && !other.prefix.is_empty() {
        return covers(one, other) || covers(other, one);
    }
    let others = stored_ranges(other);
    stored_ranges(one).iter().any(|range| others.iter().any(|other| other.overlaps(range)))
}

fn covers(outer: &RestoredKeys, inner: &RestoredKeys) -> bool {
    if !outer.prefix.is_empty() {
        return inner.prefix.starts_with(&outer.prefix);
    }
    let outers = stored_ranges(outer);
    stored_ranges(inner).iter().all(|range| outers.iter().any(|outer| outer.covers(range)))
}
