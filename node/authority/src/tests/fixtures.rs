//! Keys, messages and engines for tests.

use std::path::Path;

use bytes::Bytes;
use prost::Message;
use thermocline_authority_client::signing::{Hash, Purpose, Signer};
use thermocline_authority_client::{Change, Shipment};
use thermocline_engine::{Engine, EngineOptions, Environment, Medium, TierSpec};
use thermocline_proto::authority::v1::{self as wire, Member, Membership, Write};

use crate::block::Block;

pub(crate) const CELL: &str = "cell";
pub(crate) const WITNESS: usize = 3;

pub(crate) fn signer(seat: usize) -> Signer {
    Signer::from_seed(&[seat as u8; 32]).unwrap()
}

pub(crate) fn membership() -> Membership {
    let member = |seat| Member {
        name: format!("v{seat}"),
        public_key: signer(seat).public_key(),
        address: format!("127.0.0.1:{seat}"),
        witness: seat == WITNESS,
    };
    Membership { cell: CELL.to_owned(), epoch: 1, members: (0..4).map(member).collect() }
}

pub(crate) fn engine(directory: &Path) -> Engine {
    let tier = |name: &str, rank, medium| TierSpec::new(name, rank, medium, directory.join(name), 1 << 30);
    let tiers = vec![tier("hot", 0, Medium::Nvme), tier("cold", 20, Medium::Hdd)];
    Engine::open(EngineOptions::new(tiers, 64 << 20), Environment::system(1)).unwrap()
}

pub(crate) fn put(key: impl Into<Bytes>, version: u64, value: impl Into<Bytes>) -> Change {
    Change { key: key.into(), version, value: value.into(), ..Change::default() }
}

/// Advances all keys below `z` by one position.
pub(crate) fn shipment(through: u64, changes: Vec<Change>) -> Shipment {
    Shipment { end: "z".into(), after: through - 1, through, changes, ..Shipment::default() }
}

pub(crate) fn write(shipment: Shipment, granters: &[&Signer]) -> Write {
    let (writer, body) = (signer(9), wire::WriteBody { shipment: Some(shipment), ..Default::default() });
    Write {
        body: Some(writer.sign(Purpose::Write, CELL.as_bytes(), body.encode_to_vec())),
        grants: granters.iter().map(|one| one.sign(Purpose::Grant, CELL.as_bytes(), writer.public_key())).collect(),
    }
}

pub(crate) fn block(height: u64, parent: Hash, writes: Vec<Write>) -> Block {
    let block = wire::Block { height, parent: parent.to_vec().into(), writes, ..wire::Block::default() };
    Block::decode(block.encode_to_vec().into()).unwrap()
}
