//! Cells with one Byzantine validator.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prost::Message;
use thermocline_authority_client::signing::{Purpose, sha256};
use thermocline_authority_client::{Error, ScanQuery, Shipped};
use thermocline_proto::authority::v1::validator_peer_client::ValidatorPeerClient;
use thermocline_proto::authority::v1::{ExportPage, Frame, Membership, Write, WriteBody};
use tokio_stream::wrappers::ReceiverStream;

use super::cell::{Cell, until, version};
use super::fixtures::{put, shipment, signer, write};
use super::proxy::{FAULTY, Fault};
use crate::block::{RequestId, unsigned, write_id};

const HONEST: [usize; 3] = [1, 2, 3];
/// Enough writes for the faulty validator to lead several times.
const ROUNDS: u64 = 4;

fn faults(cell: &Cell) -> u64 {
    HONEST.iter().map(|seat| cell.validator(*seat).statistics().faults).sum()
}

/// Makes the faulty validator put a write into each of its blocks, until the result is dropped.
fn smuggle(cell: &Cell, write: Write) -> impl Sized + use<> {
    let id = RequestId::Write(sha256(&write.encode_to_vec()));
    cell.validator(FAULTY).mempool.lock().add(id, Some(write), 1).unwrap()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn twins_with_one_key_equivocate_without_a_fork() {
    let mut cell = Cell::new();
    (0..4).for_each(|seat| cell.start(seat));
    let [records, directory] = cell.disk("twin");
    std::fs::create_dir(&directory).unwrap();
    std::fs::copy(cell.disk(FAULTY)[1].join("key"), directory.join("key")).unwrap();
    cell.start_on(FAULTY, &records, directory);
    cell.declare(1).await;
    // The twin's blocks differ from the original's: it gets no client requests, and has a write that never applies.
    let twin = Arc::clone(&cell.world.seats[FAULTY].lock()[1].validator);
    let filler = write(shipment(u64::MAX, Vec::new()), &[&twin.identity.signer, &cell.validator(1).identity.signer]);
    let _pending = twin.mempool.lock().add(RequestId::Write([0; 32]), Some(filler), 1);
    drop(twin);
    cell.inject(Fault::SplitsTwins);
    cell.write(2 * ROUNDS).await;
    cell.inject(Fault::None);
    while faults(&cell) == 0 {
        assert!(cell.position < 200, "the equivocation was never detected");
        cell.write(1).await;
    }
    cell.write(ROUNDS).await;
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn withheld_blocks_are_skipped_or_fetched_from_others() {
    let mut cell = Cell::new().bootstrap().await;
    for fault in [Fault::WithholdsBlocks, Fault::FavorsWitness] {
        cell.inject(fault);
        cell.write(ROUNDS).await;
        until("a block was withheld", || cell.world.injected.swap(0, Relaxed) > 0).await;
    }
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_liar_is_outvoted_and_reported() {
    let mut cell = Cell::new().bootstrap().await;
    cell.inject(Fault::Lies);
    cell.write(ROUNDS).await;
    let page = cell.client.scan(ScanQuery { limit: 9, ..ScanQuery::default() }).await.unwrap();
    assert_eq!(page.records, [version(cell.position)]);
    for seat in HONEST {
        until("the liar is reported", || cell.validator(seat).status().quarantined == ["v0"]).await;
        assert_eq!(cell.validator(seat).statistics().rebuilds, 0);
    }
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_liar_cannot_poison_a_rebuild() {
    let mut cell = Cell::new().bootstrap().await;
    cell.stop(2).await;
    crate::state::State::open(crate::tests::fixtures::engine(&cell.disk(2)[0]), false).unwrap().quarantine().unwrap();
    cell.inject(Fault::Lies);
    cell.start(2);
    until("a forged page was refused", || cell.world.forged_pages.load(Relaxed) > 1).await;
    assert_eq!(cell.validator(2).state.head(), None);
    cell.inject(Fault::None);
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_accepts_no_lone_relayed_or_replayed_answer() {
    let mut cell = Cell::new().bootstrap().await;
    cell.stop(2).await;
    cell.fetch_first_version().await.unwrap();
    for fault in [Fault::Replays, Fault::Lies, Fault::Relays] {
        cell.inject(fault);
        assert!(matches!(cell.fetch_first_version().await, Err(Error::Unavailable { .. })), "{fault:?}");
    }
    cell.inject(Fault::None);
    cell.finish(&[0, 1, 3]).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cannot_forge_replay_or_reorder_writes() {
    let mut cell = Cell::new().bootstrap().await;
    let granted = |shipment, seats: [usize; 2]| {
        write(shipment, &seats.map(|seat| cell.validator(seat)).each_ref().map(|one| &one.identity.signer))
    };
    let forged = smuggle(&cell, granted(shipment(3, vec![put("k", 3, "forged")]), [FAULTY, FAULTY]));
    until("the forged write was refused", || faults(&cell) > 0).await;
    drop(forged);
    // Epoch 0 keeps the honest validator from proposing the write.
    let watch =
        |write| cell.validator(1).mempool.lock().add(RequestId::Write(write_id(write).unwrap()), None, 0).unwrap();
    let [early, replayed] = [100, 1].map(|through| granted(shipment(through, vec![version(through)]), [1, 2]));
    let (early_outcome, mut replay_outcome) = (watch(&early), watch(&replayed));
    let _early = smuggle(&cell, early);
    assert!(!early_outcome.await.unwrap().applied);
    let _replayed = smuggle(&cell, replayed);
    cell.write(ROUNDS).await;
    assert!(replay_outcome.try_recv().is_err(), "the replay was ordered");
    assert_eq!(cell.client.ship(shipment(1, Vec::new())).await.unwrap(), Shipped::Conflict);
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cannot_change_the_membership() {
    let mut cell = Cell::new().bootstrap().await;
    let mut coup = Membership { epoch: 2, ..cell.membership.clone() };
    coup.members[1].public_key = signer(7).public_key();
    cell.validator(FAULTY).declare(coup).unwrap();
    cell.write(ROUNDS).await;
    assert_eq!(cell.validator(1).status().membership.as_ref(), Some(&cell.membership));
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_needs_a_members_proof_for_this_challenge_and_receiver() {
    let cell = Cell::new().bootstrap().await;
    let (member, stranger) = (cell.validator(0), signer(7));
    until("seat 1 runs consensus", || cell.validator(1).network.lock().strong_count() > 0).await;
    let mut stub =
        ValidatorPeerClient::connect(format!("http://{}", cell.world.backend(1).unwrap().address)).await.unwrap();
    let mut accepted = Vec::new();
    let key = &member.identity.signer;
    for (signer, receiver, nonce_bytes) in [(key, 1, 32), (&stranger, 1, 32), (key, 2, 32), (key, 1, 0)] {
        let (frames, stream) = tokio::sync::mpsc::channel(1);
        let mut responses = stub.deliver(ReceiverStream::new(stream)).await.unwrap().into_inner();
        let nonce = responses.message().await.unwrap().unwrap().nonce.slice(..nonce_bytes);
        let proof = signer.sign(Purpose::Handshake, &nonce, cell.membership.members[receiver].public_key.clone());
        frames.send(Frame { epoch: 1, lane: 0, payload: proof.encode_to_vec().into() }).await.unwrap();
        accepted.push(responses.message().await.is_ok());
    }
    assert_eq!(accepted, [true, false, false, false]);
    drop(member);
    cell.finish(&HONEST).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cannot_restore_by_itself() {
    let mut cell = Cell::new();
    (0..4).for_each(|seat| cell.start(seat));
    cell.declare(1).await;
    let body = WriteBody { restore: Some(ExportPage::default()), version_floor: u64::MAX, ..WriteBody::default() };
    let (pending, height) = (smuggle(&cell, unsigned(body.encode_to_vec().into())), cell.validator(1).state.height());
    until("it has led twice", || cell.validator(1).state.height() > height + 2 * ROUNDS).await;
    drop(pending);
    cell.write(1).await;
    cell.finish(&HONEST).await;
}
