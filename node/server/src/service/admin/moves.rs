//! Checks the request for a tier move.

use thermocline_engine::KeyRange;
use thermocline_maintenance::tier_moves::Order;
use thermocline_proto::{MAX_KEY_BYTES, v1};

use crate::owned_range::OwnedRange;
use crate::service::{Rejection, limits};

/// The range is clipped to what the node owns: a move between media of what is not here is nothing to do.
pub(super) fn parse(request: v1::MoveRangeRequest, owned: &OwnedRange) -> Result<Order, Rejection> {
    for (field, bound) in [("start", &request.start), ("end", &request.end)] {
        limits::at_most(field, "bytes", bound.len(), MAX_KEY_BYTES)?;
    }
    if request.to_tier.is_empty() {
        return Err(Rejection::Missing { field: "to_tier".to_owned(), allowed: "specify a tier name" });
    }
    let whole = KeyRange::new(owned.start(), owned.end()).unwrap_or_else(KeyRange::all);
    let asked = KeyRange::new(request.start.to_vec(), request.end.to_vec());
    let asked = asked.ok_or_else(|| Rejection::Unknown {
        field: "end".to_owned(),
        actual: "before start".to_owned(),
        allowed: "a key after start, or empty for no upper bound".to_owned(),
    })?;
    let range = asked.intersection(&whole).ok_or_else(|| Rejection::ScanOutsideRange { range: owned.clone() })?;
    Ok(Order {
        range,
        to: request.to_tier,
        bytes_per_second: (request.bytes_per_second > 0).then_some(request.bytes_per_second),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_clipped_to_what_the_node_owns() {
        let owned = OwnedRange::new("b", "d").unwrap();
        let request = |start: &'static str, end: &'static str| v1::MoveRangeRequest {
            start: start.into(),
            end: end.into(),
            to_tier: "cold".to_owned(),
            bytes_per_second: 0,
        };
        let order = parse(request("", "c"), &owned).unwrap();
        assert_eq!(order.range, KeyRange::new("b", "c").unwrap());
        assert!(parse(request("x", ""), &owned).is_err());
        assert!(parse(request("c", "b"), &owned).is_err());
    }
}
