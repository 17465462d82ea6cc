//! Bounds the share of a slow device that bulk reads take while clients read it (ADR 0048).
//!
//! The steps of all bulk reads then take turns, with a rest after each. A step has one I/O in flight, so the more reads clients have
//! at the device, the less of it the step has used, and the shorter is the rest.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

/// Beside one client, a rest is this many times as long as its step.
const REST: u32 = 3;
/// The clients have left a device after this long without a read.
const IDLE_AFTER: Duration = Duration::from_millis(100);
/// A longer step runs on without the turn, so that it starves no other.
const MAX_TURN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct BulkShare {
    clients: Mutex<Clients>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct Clients {
    reading: u32,
    last_read: Option<Instant>,
}

/// A client's read at the device, until it is dropped.
pub(crate) struct ClientRead(Arc<BulkShare>);

impl Drop for ClientRead {
    fn drop(&mut self) {
        let mut clients = self.0.clients.lock();
        *clients = Clients { reading: clients.reading - 1, last_read: Some(Instant::now()) };
    }
}

impl BulkShare {
    pub(crate) fn client_read(self: &Arc<Self>) -> ClientRead {
        self.clients.lock().reading += 1;
        ClientRead(Arc::clone(self))
    }

    fn has_clients(&self) -> bool {
        let clients = self.clients.lock();
        clients.reading > 0 || clients.last_read.is_some_and(|at| at.elapsed() < IDLE_AFTER)
    }

    /// Waits until a step may start. The step drops the result when it ends.
    pub(crate) async fn turn(self: &Arc<Self>) -> Option<oneshot::Sender<()>> {
        if !self.has_clients() {
            return None;
        }
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let (share, started, (step, ended)) = (Arc::clone(self), Instant::now(), oneshot::channel());
        tokio::spawn(async move {
            let _ = timeout(MAX_TURN, ended).await;
            let rested = Instant::now() + started.elapsed() * REST / share.clients.lock().reading.max(1);
            while Instant::now() < rested && share.has_clients() {
                sleep_until(rested.min(Instant::now() + IDLE_AFTER)).await;
            }
            drop(turn);
        });
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentages of a hard disk's time that go to the clients together, and to each of three bulk reads.
    async fn shares(clients: usize) -> (u64, Vec<u64>) {
        let (share, disk, start) = (Arc::<BulkShare>::default(), tokio::sync::Mutex::new(()), Instant::now());
        let read = async |is_bulk: bool| {
            let (mut used_ms, io_ms) = (0, if is_bulk { 22 } else { 8 });
            while start.elapsed() < Duration::from_secs(10) {
                let _held = if is_bulk { (share.turn().await, None) } else { (None, Some(share.client_read())) };
                let _disk = disk.lock().await;
                tokio::time::sleep(Duration::from_millis(io_ms)).await;
                used_ms += io_ms;
            }
            used_ms
        };
        let used_ms = futures::future::join_all((0..3 + clients).map(|index| read(index < 3))).await;
        (used_ms[3..].iter().sum::<u64>() / 100, used_ms[..3].iter().map(|ms| ms / 100).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_reads_leave_most_of_a_disk_to_clients_and_use_all_of_an_idle_one() {
        for (clients, least_of_clients, least_of_each) in [(0, 0, 30), (1, 65, 4), (4, 65, 4), (16, 65, 3)] {
            let (of_clients, of_bulk) = shares(clients).await;
            assert!(of_clients >= least_of_clients, "{clients} clients got {of_clients} %");
            assert!(of_bulk.iter().all(|share| *share >= least_of_each), "{of_bulk:?} % beside {clients} clients");
        }
    }
}
