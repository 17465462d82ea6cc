//! Transfers between accounts in different shards. Some coordinators die halfway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use thermocline_proto::v1;
use thermocline_proto::v1::condition::Expected;
use thermocline_shard::machine::StoredRecord;
use thermocline_shard::operation::{Outcome, Update, plain};
use thermocline_shard::session::{ClientId, RequestId};
use thermocline_shard::transaction::{Failure, Order, Transaction};

use crate::clients::SLOTS;
use crate::dispatch::Dispatcher;
use crate::invariant::{Held, Violation};

/// Accounts open with nothing, and may be overdrawn.
#[derive(Debug, Clone, Copy, Default)]
struct Account {
    balance: i32,
    /// The transfers that it took part in.
    transfers: i32,
}

impl Account {
    fn key(slot: u64) -> Bytes {
        format!("{slot:02}/account").into()
    }

    fn of(record: Option<&StoredRecord>) -> Self {
        let field = |index: usize| {
            record.and_then(|record| record.value.as_chunks().0.get(index).copied()).map_or(0, i32::from_be_bytes)
        };
        Self { balance: field(0), transfers: field(1) }
    }

    fn credited(self, amount: i32) -> Bytes {
        [(self.balance + amount).to_be_bytes(), (self.transfers + 1).to_be_bytes()].concat().into()
    }
}

/// What the tellers were told.
#[derive(Debug, Default)]
pub struct Bank {
    committed: AtomicU64,
    /// Transfers that are under way, or whose outcome nobody learned.
    unknown: AtomicU64,
    is_closed: AtomicBool,
}

impl Bank {
    /// The committed transfers, and those with an unknown outcome.
    pub fn counts(&self) -> (u64, u64) {
        (self.committed.load(Ordering::SeqCst), self.unknown.load(Ordering::SeqCst))
    }

    /// Tellers start no further transfer.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Makes transfers until the bank closes.
    pub async fn teller(self: Arc<Self>, shards: Dispatcher, mut chance: ChaCha8Rng) {
        let mut request = RequestId { client: ClientId(chance.random()), sequence: 0, retry: false };
        while !self.is_closed.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(chance.random_range(1..100))).await;
            let update = transfer(&shards, &mut chance).await;
            let lifetime =
                Duration::from_millis(if chance.random_bool(0.05) { chance.random_range(1..200) } else { 20_000 });
            request.sequence += 1;
            self.unknown.fetch_add(1, Ordering::SeqCst);
            let order = if request.sequence.is_multiple_of(2) { Order::Parallel } else { Order::ByKey };
            let commit = async {
                let mut transaction = Transaction::new(Some(request));
                let result = transaction.write(&shards, &update, order).await;
                transaction.clean_up(&shards).await;
                result
            };
            match tokio::time::timeout(lifetime, commit).await {
                Ok(Ok(Outcome::Done(_))) => drop(self.committed.fetch_add(1, Ordering::SeqCst)),
                Ok(Err(Failure::Unknown(()))) | Err(_) => continue,
                Ok(_) => {}
            }
            self.unknown.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Checks the accounts once no transfer is under way.
    pub fn audit(&self, read: impl Fn(&[u8]) -> Option<StoredRecord>) -> Held {
        let accounts: Vec<Account> = (0..SLOTS).map(|slot| Account::of(read(&Account::key(slot)).as_ref())).collect();
        if accounts.iter().map(|account| account.balance).sum::<i32>() != 0 {
            return Err(Violation::of("the total of all accounts never changes", format!("{accounts:?}")));
        }
        let applied = accounts.iter().map(|account| u64::from(account.transfers.unsigned_abs())).sum::<u64>() / 2;
        let (committed, unknown) = self.counts();
        if (committed..=committed + unknown).contains(&applied) {
            return Ok(());
        }
        let counts = format!("{applied} were applied, {committed} acknowledged and {unknown} unknown");
        Err(Violation::of("a transfer has the outcome that its client was told", counts))
    }
}

/// A transfer between two random accounts, conditional on their versions.
async fn transfer(shards: &Dispatcher, chance: &mut ChaCha8Rng) -> Update {
    let (from, amount) = (chance.random_range(0..SLOTS), chance.random_range(1..1000));
    let mut update = Update::default();
    for (slot, amount) in [(from, -amount), ((from + chance.random_range(1..SLOTS)) % SLOTS, amount)] {
        let record = shards.read(Account::key(slot)).await;
        let expected = record.as_ref().map_or(Expected::Absent(true), |record| Expected::VersionEquals(record.version));
        update.conditions.push(v1::Condition { key: Account::key(slot), expected: Some(expected) });
        update.changes.push(plain(Account::key(slot), Some(Account::of(record.as_ref()).credited(amount))));
    }
    // Prepares run in parallel only from three shards on.
    let key = format!("{:02}/unused", chance.random_range(0..SLOTS)).into();
    update.conditions.push(v1::Condition { key, expected: Some(Expected::Absent(true)) });
    update
}
