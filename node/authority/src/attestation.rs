//! Compares the checkpoints that the validators sign. Two that agree include an honest one.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use futures::future::join_all;
use thermocline_authority_client::{AGREEING, VALIDATORS};
use thermocline_proto::authority::v1::{Attestation, Checkpoint, Membership};

use crate::peers::Peers;
use crate::{Validator, retention};

/// See `Attestation.protocol`.
const PROTOCOL: u32 = 1;
const LATEST_CHECKPOINTS: usize = 32;
const HEARTBEATS_PER_POLL: u32 = 2;

/// The conclusions from the attestations so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    /// The height and digest of the highest block that two validators have applied.
    pub(crate) finalized: Option<(u64, Bytes)>,
    /// The highest checkpoint on which two data validators agree.
    pub(crate) attested: Option<Checkpoint>,
    /// For each seat, the attested checkpoint that it contradicts.
    pub(crate) contradicted: [Option<Checkpoint>; VALIDATORS],
    /// The height that each seat reported last.
    pub(crate) heights: [u64; VALIDATORS],
    /// Whether two data validators report that they have no room.
    pub(crate) cell_is_full: bool,
    pub(crate) all_offer_ticks: bool,
    /// The highest protocol that each seat has reported.
    protocols: [u32; VALIDATORS],
    /// Unverified.
    pub(crate) closing_certificates: Vec<Bytes>,
}

impl Evidence {
    /// Whether all four can execute ticks and restores. Three could finalize a block that the fourth cannot apply.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.protocols.iter().all(|protocol| *protocol >= PROTOCOL)
    }

    /// Takes one attestation per seat.
    fn update(&mut self, membership: &Membership, attestations: &[Attestation]) {
        let mut heights: BTreeMap<u64, BTreeMap<usize, &Checkpoint>> = BTreeMap::new();
        for (seat, attestation) in attestations.iter().enumerate() {
            self.protocols[seat] = self.protocols[seat].max(attestation.protocol);
            if let Some(latest) = attestation.checkpoints.first() {
                self.heights[seat] = latest.height;
            }
            for checkpoint in &attestation.checkpoints {
                heights.entry(checkpoint.height).or_default().insert(seat, checkpoint);
            }
        }
        for (height, mut claims) in heights {
            let block = repeated(claims.values().map(|claim| &claim.block));
            self.finalized = self.finalized.take().max(block.map(|block| (height, block.clone())));
            claims.retain(|seat, _| !membership.members[*seat].witness);
            let Some(attested) = repeated(claims.values().copied()) else { continue };
            for (seat, claim) in claims {
                self.contradicted[seat] = (claim != attested).then(|| attested.clone());
            }
            if self.attested.as_ref().is_none_or(|known| known.height < height) {
                self.attested = Some(attested.clone());
            }
        }
        let full = attestations.iter().zip(&membership.members).filter(|(one, member)| one.full && !member.witness);
        self.cell_is_full = full.count() >= AGREEING;
        self.all_offer_ticks = retention::is_unanimous(attestations);
        self.closing_certificates = attestations.iter().map(|one| one.closing_certificate.clone()).collect();
    }
}

fn repeated<T: PartialEq>(mut items: impl Iterator<Item = T> + Clone) -> Option<T> {
    loop {
        let item = items.next()?;
        if items.clone().any(|other| other == item) {
            return Some(item);
        }
    }
}

/// This validator's latest checkpoints, and the one at `height`. Newest first.
pub(crate) fn own(validator: &Validator, height: u64) -> Attestation {
    let closing_certificate = validator.closing_certificate.lock().clone();
    let (full, tick) = (!validator.state.has_room(), validator.offered_tick());
    let chain = validator.state.chain.borrow();
    let heads = chain.heads().enumerate().filter(|(age, head)| *age < LATEST_CHECKPOINTS || head.height == height);
    Attestation {
        checkpoints: heads.map(|(_, head)| head.checkpoint()).collect(),
        closing_certificate,
        full,
        protocol: PROTOCOL,
        tick,
    }
}

/// Keeps the validator's [`Evidence`] current.
pub(crate) async fn poll(validator: &Validator, peers: &Peers) -> Infallible {
    loop {
        let (keys, height) = (validator.joined().await, validator.state.height());
        let own = own(validator, height);
        let responses = join_all(peers.others.iter().map(|peer| peer.attestation(&keys, height))).await;
        let mut attestations: Vec<_> = responses.into_iter().map(Result::unwrap_or_default).collect();
        attestations.insert(peers.own_seat, own);
        validator.evidence.send_modify(|evidence| evidence.update(&keys, &attestations));
        tokio::time::sleep(validator.options.heartbeat * HEARTBEATS_PER_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixtures::membership;

    fn evidence(claims: [&[(u64, &'static str)]; 4]) -> Evidence {
        let checkpoint =
            |&(height, hash): &(u64, &'static str)| Checkpoint { height, block: "b".into(), state_hash: hash.into() };
        let attestations = claims
            .map(|claims| Attestation { checkpoints: claims.iter().map(checkpoint).collect(), ..Default::default() });
        let mut evidence = Evidence::default();
        evidence.update(&membership(), &attestations);
        evidence
    }

    #[test]
    fn a_cell_is_upgraded_once_its_last_validator_has_said_so() {
        let mut evidence = Evidence::default();
        for (protocols, expected) in [([1, 1, 1, 0], false), ([0, 1, 1, 1], true)] {
            evidence.update(&membership(), &protocols.map(|protocol| Attestation { protocol, ..Default::default() }));
            assert_eq!(evidence.is_upgraded(), expected);
        }
    }

    #[test]
    fn two_data_validators_outvote_the_third() {
        let found = evidence([&[(5, "x")], &[(5, "y")], &[(5, "x")], &[]]);
        assert_eq!(found.contradicted.map(|one| one.is_some()), [false, true, false, false]);
    }

    #[test]
    fn one_validator_and_the_witness_cannot_declare_the_cell_full() {
        let is_full = |claims: [bool; 4]| {
            let mut evidence = Evidence::default();
            evidence.update(&membership(), &claims.map(|full| Attestation { full, ..Default::default() }));
            evidence.cell_is_full
        };
        assert!(is_full([true, false, true, false]));
        assert!(!is_full([true, false, false, true]));
    }

    #[test]
    fn a_repeated_claim_and_the_witness_attest_no_state() {
        let found = evidence([&[(5, "x")], &[(5, "y"), (5, "y"), (9, "y"), (9, "y")], &[], &[(5, "y")]]);
        assert_eq!((found.attested, found.finalized), (None, Some((5, "b".into()))));
        assert!(found.contradicted.iter().all(Option::is_none));
    }
}
