//! Blocks, and the rules for their content. Pure. The rules need no records, so the witness can vote.

use std::collections::HashSet;

use bytes::Bytes;
use prost::Message;
use thermocline_authority_client::signing::{Hash, Purpose, sha256};
use thermocline_authority_client::validation::{self, Invalid, MAX_WRITE_BYTES, require};
use thermocline_authority_client::{AGREEING, Shipment, VALIDATORS};
use thermocline_proto::authority::v1::{self as wire, Membership, Write};

use crate::decoding;

pub(crate) const MAX_REQUESTS: usize = 1024;
/// Has room for the largest write.
const MAX_BLOCK_BYTES: usize = MAX_WRITE_BYTES + (1 << 20);
/// The tags of `writes` and `next`.
const SUBMESSAGES: [u32; 2] = [3, 5];

/// Identifies a request by the SHA-256 of its body or query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RequestId {
    Write(Hash),
    Read(Hash),
}

/// A well-formed block with its encoding.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) encoded: Bytes,
    pub(crate) digest: Hash,
    pub(crate) height: u64,
    pub(crate) parent: Hash,
    pub(crate) writes: Vec<Write>,
    /// The writes, and then the reads.
    pub(crate) requests: Vec<RequestId>,
    pub(crate) next: Option<Membership>,
    pub(crate) tick: Option<wire::Tick>,
}

impl Block {
    pub(crate) fn decode(encoded: Bytes) -> Result<Self, Invalid> {
        require(encoded.len() <= MAX_BLOCK_BYTES, "the block is too large")?;
        let wire::Block { height, parent, writes, reads, next, tick } =
            decoding::bounded(&encoded, &SUBMESSAGES, 8 * MAX_REQUESTS)?;
        require(writes.len() + reads.len() <= MAX_REQUESTS, "the block has too many requests")?;
        let reads = reads.iter().map(|id| decoding::hash(id).map(RequestId::Read));
        let requests = writes.iter().map(|write| write_id(write).map(RequestId::Write)).chain(reads);
        let requests = requests.collect::<Result<Vec<_>, _>>()?;
        require(requests.iter().collect::<HashSet<_>>().len() == requests.len(), "the block has a request twice")?;
        Ok(Self {
            digest: sha256(&encoded),
            encoded,
            height,
            parent: decoding::hash(&parent)?,
            writes,
            requests,
            next,
            tick,
        })
    }
}

pub(crate) fn write_id(write: &Write) -> Result<Hash, Invalid> {
    Ok(sha256(&body(write)?.payload))
}

pub(crate) fn decode_body(write: &Write) -> Result<wire::WriteBody, Invalid> {
    wire::WriteBody::decode(body(write)?.payload.clone()).map_err(|error| Invalid(error.to_string()))
}

/// The write of a restore's page. It has no signature: a validator votes for it only if an admin sent it the same bytes.
pub(crate) fn unsigned(payload: Bytes) -> Write {
    Write { body: Some(wire::Signed { payload, ..Default::default() }), grants: Vec::new() }
}

pub(crate) fn is_unsigned(write: &Write) -> bool {
    write.grants.is_empty()
        && write.body.as_ref().is_some_and(|body| body.public_key.is_empty() && body.signature.is_empty())
}

/// Checks that two members, and so an honest one, admitted the writer's key. A leader alone cannot forge a write.
pub(crate) fn check_grants(write: &Write, membership: &Membership) -> Result<(), Invalid> {
    let (writer, mut granters) = (&body(write)?.public_key, HashSet::new());
    require(write.grants.len() <= VALIDATORS, "a write has at most four grants")?;
    for grant in &write.grants {
        let granter = Purpose::Grant.signer(membership.cell.as_bytes(), grant, membership);
        require(granter.is_some() && grant.payload == writer, "a grant is not valid in this epoch; enroll again")?;
        granters.insert(&grant.public_key);
    }
    require(granters.len() >= AGREEING, "a write needs the grants of two validators")
}

pub(crate) fn check_body(write: &Write, membership: &Membership) -> Result<Shipment, Invalid> {
    let body = body(write)?;
    validation::check_write_size(&body.payload)?;
    require(Purpose::Write.verify(membership.cell.as_bytes(), body), "the writer's signature is not valid")?;
    let shipment = decode_body(write)?.shipment.ok_or_else(|| Invalid("the write has no shipment".to_owned()))?;
    validation::check_shipment(&shipment).map(|()| shipment)
}

fn body(write: &Write) -> Result<&wire::Signed, Invalid> {
    write.body.as_ref().ok_or_else(|| Invalid("the write has no body".to_owned()))
}
