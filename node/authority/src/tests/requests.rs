//! The refusal of invalid writes, blocks and memberships.

use prost::Message;
use thermocline_authority_client::Shipment;
use thermocline_authority_client::signing::Purpose;
use thermocline_authority_client::validation::check_membership;
use thermocline_proto::authority::v1::{self as wire, Membership, Signed, Write};

use super::fixtures::{CELL, membership, put, shipment, signer, write};
use crate::block::{Block, check_body, check_grants};
use crate::membership::check_successor;

#[test]
fn a_write_needs_two_grants_its_writers_signature_and_valid_changes() {
    let check = |write: &Write| check_grants(write, &membership()).and_then(|()| check_body(write, &membership()));
    let ([a, b, stranger], empty) = ([0, 3, 7].map(signer), || shipment(1, Vec::new()));
    let valid = write(empty(), &[&a, &b]);
    assert_eq!(check(&valid), Ok(empty()));
    let (body, with_body) = (valid.body.clone().unwrap(), |body| Write { body: Some(body), ..valid.clone() });
    for (invalid, reason) in [
        (write(empty(), &[&a, &a]), "two validators"),
        (write(empty(), &[&a, &stranger]), "grant is not valid"),
        (with_body(a.sign(Purpose::Write, CELL.as_bytes(), body.payload.clone())), "grant is not valid"),
        (with_body(signer(9).sign(Purpose::Write, b"another cell", body.payload.clone())), "signature"),
        (with_body(Signed { payload: "altered".into(), ..body }), "signature"),
        (write(Shipment { after: 1, ..empty() }, &[&a, &b]), "must be above"),
        (write(shipment(1, vec![put("z", 1, "")]), &[&a, &b]), "outside"),
        (write(shipment(1, vec![put("", 1, "")]), &[&a, &b]), "1 to 4096"),
    ] {
        let refusal = check(&invalid).unwrap_err();
        assert!(refusal.0.contains(reason), "{refusal}, expected {reason}");
    }
}

#[test]
fn a_block_of_empty_elements_is_refused_before_it_is_decoded() {
    let grants = vec![Signed::default(); 10_000];
    for writes in [vec![Write::default(); 10_000], vec![Write { body: None, grants }]] {
        let refusal = Block::decode(wire::Block { writes, ..Default::default() }.encode_to_vec().into()).unwrap_err();
        assert_eq!(refusal.0, "the message has too many elements");
    }
}

#[test]
fn a_block_cannot_be_inflated() {
    let writes = vec![write(shipment(1, Vec::new()), &[]); 2];
    let repeating = wire::Block { parent: vec![0; 32].into(), writes, ..Default::default() };
    assert!(Block::decode(repeating.encode_to_vec().into()).unwrap_err().0.contains("twice"));
    let mut padded = wire::Block { writes: Vec::new(), ..repeating }.encode_to_vec();
    prost::encoding::bytes::encode(15, &vec![0_u8; 100], &mut padded);
    assert!(Block::decode(padded.into()).unwrap_err().0.contains("unknown"));
}

#[test]
fn an_epoch_replaces_at_most_one_key_and_nothing_else() {
    let accepts = |edit: fn(&mut Membership)| {
        let mut next = Membership { epoch: 2, ..membership() };
        next.members[0].public_key = signer(7).public_key();
        edit(&mut next);
        check_membership(&next).and_then(|()| check_successor(&membership(), &next)).is_ok()
    };
    assert!(accepts(|_| ()));
    assert!(!accepts(|next| next.epoch = 1));
    assert!(!accepts(|next| next.members[1].public_key = signer(8).public_key()));
    assert!(!accepts(|next| next.members[0].public_key = signer(1).public_key()));
    assert!(!accepts(|next| next.members[0].address = "127.0.0.1:7".into()));
    assert!(!accepts(|next| next.members.truncate(3)));
}
