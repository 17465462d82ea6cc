//! Cells whose validators stop, fall behind, diverge or lose their disks.

use thermocline_authority_client::{Change, Error};
use thermocline_proto::authority::v1::ValidatorPhase;

use super::cell::{Cell, HEARTBEAT, until, version};
use super::fixtures::{WITNESS, put, shipment};
use crate::files;

const ALL: [usize; 4] = [0, 1, 2, 3];

/// More rows than a page has. They sort before `k`.
fn bulk() -> Vec<Change> {
    (0..5000).map(|index| put(format!("bulk/{index}"), 1, "value")).collect()
}

/// The name of a block's file starts with its height.
fn stored_heights(cell: &Cell, seat: usize) -> Vec<u64> {
    let paths = files::list(&cell.disk(seat)[1].join("blocks")).unwrap();
    paths.iter().filter_map(|path| path.file_name()?.to_str()?.split_once('-')?.0.parse().ok()).collect()
}

async fn wipe(cell: &mut Cell, seat: usize) {
    cell.stop(seat).await;
    cell.disk(seat).iter().for_each(|directory| files::remove(directory).unwrap());
    cell.start(seat);
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn one_validator_may_be_down_and_two_halt_the_cell() {
    let mut cell = Cell::new().bootstrap().await;
    cell.stop(0).await;
    cell.write(3).await;
    cell.stop(WITNESS).await;
    until("the cell has halted", || cell.validator(1).phase() == ValidatorPhase::Halted).await;
    let (height, next) = (cell.validator(1).state.height(), shipment(6, vec![version(6)]));
    let refused = cell.client.clone().with_timeout(4 * HEARTBEAT).ship(next.clone()).await;
    assert!(matches!(refused, Err(Error::Unavailable { .. })), "{refused:?}");
    assert_eq!(cell.validator(1).state.height(), height);
    cell.fetch_first_version().await.unwrap();

    cell.start(0);
    // Either attempt may be the one that applies.
    cell.client.ship(next).await.unwrap();
    cell.position += 1;
    cell.write(2).await;
    cell.start(WITNESS);
    cell.finish(&ALL).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn validators_that_lost_their_disks_return_in_new_epochs() {
    let mut cell = Cell::new().bootstrap().await;
    cell.write_with(bulk()).await;
    for (seat, epoch) in [(0, 2), (WITNESS, 3), (1, 4)] {
        wipe(&mut cell, seat).await;
        assert!(cell.validator(seat).declare(cell.membership.clone()).is_err(), "it rejoined under its old key");
        cell.declare(epoch).await;
        cell.write(1).await;
    }
    cell.stop(2).await;
    cell.finish(&[0, 1, 3]).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_validator_that_missed_the_end_of_an_epoch_learns_it_from_one_peer() {
    let mut cell = Cell::new().bootstrap().await;
    cell.stop(0).await;
    cell.declare(2).await;
    let has_certificate = |seat: &usize| !cell.validator(*seat).closing_certificate.lock().is_empty();
    let informed = (1..4).find(has_certificate).unwrap();
    for seat in 1..4 {
        cell.stop(seat).await;
    }
    cell.start(informed);
    cell.start(0);
    until("it has entered the epoch", || cell.validator(0).state.epoch().unwrap().number() == 2).await;
    (1..4).filter(|seat| *seat != informed).for_each(|seat| cell.start(seat));
    cell.write(2).await;
    cell.finish(&ALL).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupted_row_is_detected_and_the_replica_is_rebuilt() {
    let mut cell = Cell::new().bootstrap().await;
    let victim = cell.validator(1);
    let rows = || victim.state.view(u64::MAX).page(b"", 0).unwrap().rows;
    until("it has both versions", || rows().len() == 2).await;
    let mut corrupted = rows();
    corrupted[1].value = corrupted[0].value.clone();
    corrupted[0].key = "stray".into();
    victim.state.load(corrupted).unwrap();
    cell.write(8).await;
    until("it is rebuilt", || victim.statistics().transferred_bytes > 0 && victim.phase() == ValidatorPhase::Active)
        .await;
    until("the quarantine is lifted", || cell.validator(0).status().quarantined.is_empty()).await;
    assert_eq!(ALL.map(|seat| cell.validator(seat).statistics().rebuilds), [0, 1, 0, 0]);
    drop(victim);
    cell.stop(0).await;
    cell.write(1).await;
    cell.finish(&[1, 2, 3]).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn storage_is_bounded_and_a_validator_behind_it_transfers_only_new_rows() {
    let mut cell = Cell::new();
    cell.max_block_store_bytes = 256 << 10;
    let mut cell = cell.bootstrap().await;
    cell.write_with(bulk()).await;
    until("seat 0 has the bulk", || cell.validator(0).statistics().changes > 5000).await;
    cell.stop(0).await;
    cell.write(25).await;
    let count = |path| files::list(&cell.disk(1)[1].join(path)).unwrap().len();
    until("old blocks and votes are deleted", || count("blocks") < 40 && count("journals/1/votes") < 20).await;
    let needed = *stored_heights(&cell, 0).iter().max().unwrap() + 1;
    let is_pruned = |seat| stored_heights(&cell, seat).iter().all(|height| *height > needed);
    until("no peer has the block that seat 0 needs next", || (1..4).all(is_pruned)).await;

    cell.start(0);
    // A validator that is slightly behind is active already.
    until("seat 0 has passed the gap", || cell.validator(0).state.height() > needed).await;
    cell.declare(1).await;
    let transferred = cell.validator(0).statistics().transferred_bytes;
    assert!((1..10_000).contains(&transferred), "{transferred}");
    cell.finish(&ALL).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_kept_for_a_lagging_validator_so_that_it_needs_no_transfer() {
    let mut cell = Cell::new().bootstrap().await;
    cell.stop(0).await;
    cell.write(12).await;
    cell.stop(1).await;
    cell.start(0);
    cell.write(1).await;
    cell.start(1);
    until("the blocks are pruned", || cell.validator(2).statistics().block_store_bytes <= 128 << 10).await;
    cell.finish(&ALL).await;
}
