//! Transfers between accounts in different shards, with audits of the total in between.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use thermocline_client::{Batch, Client};
use thermocline_harness::FIRST;
use thermocline_histories::Counts;
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;
use tokio::task::JoinHandle;

use crate::hand::Hand;
use crate::support::run::milliseconds;

/// Each sorts just after one prefix of the histories, so splits separate them and no scan sees them.
const ACCOUNTS: [&str; 6] = ["history/a0", "history/b0", "history/c0", "history/d0", "history/e0", "history/f0"];
const OPENING_BALANCE: i64 = 1000;

pub struct Bank {
    client: Client,
    tellers: Vec<JoinHandle<Counts>>,
}

impl Bank {
    /// Spreads the accounts over three shards, and starts a teller on each client.
    pub async fn open(hand: &Hand, clients: Vec<Client>, stop: &Arc<AtomicBool>) -> Self {
        for at in ["history/e/", "history/c/"] {
            assert!(hand.change(FIRST, Change::Split(v1::SplitShard { at: at.into() })).await);
        }
        let client = clients[0].clone();
        for account in ACCOUNTS {
            client.put(account, OPENING_BALANCE.to_string()).await.unwrap();
        }
        let tellers = clients
            .into_iter()
            .enumerate()
            .map(|(number, client)| tokio::spawn(teller(client, number, Arc::clone(stop))));
        Self { client, tellers: tellers.collect() }
    }

    /// Waits for the tellers. The last batch needs every account, so it fails if a lock was left behind.
    pub async fn close(self) -> Counts {
        let mut counts = Counts::default();
        for teller in self.tellers {
            counts.extend(teller.await.unwrap());
        }
        assert!(audit(&self.client).await, "the accounts cannot be read");
        assert!(credit(&self.client, &ACCOUNTS.map(|account| (account, 0))).await, "an account is still locked");
        counts
    }
}

async fn teller(client: Client, number: usize, stop: Arc<AtomicBool>) -> Counts {
    let mut counts = Counts::default();
    for turn in (number * 7..).take_while(|_| !stop.load(Ordering::SeqCst)) {
        let (from, to) = (ACCOUNTS[turn % 6], ACCOUNTS[(turn + 1 + turn % 5) % 6]);
        let amount = i64::try_from(turn % 97).unwrap() + 1;
        if credit(&client, &[(from, -amount), (to, amount)]).await {
            counts.note("transfers");
        }
        if turn % 4 == 0 && audit(&client).await {
            counts.note("audits");
        }
        tokio::time::sleep(milliseconds(100)).await;
    }
    counts
}

/// Whether the batch is known to have committed.
async fn credit(client: &Client, amounts: &[(&'static str, i64)]) -> bool {
    let mut batch = Batch::new();
    for (account, amount) in amounts {
        let Some((balance, version)) = read(client, account).await else { return false };
        batch = batch.when_version(*account, version).put(*account, (balance + amount).to_string());
    }
    client.write(batch).await.is_ok()
}

/// Two equal readings in a row are a state that all accounts had at one moment. Returns whether it got them.
async fn audit(client: &Client) -> bool {
    let mut readings = Vec::new();
    for account in ACCOUNTS.repeat(2) {
        let Some(reading) = read(client, account).await else { return false };
        readings.push(reading);
    }
    let (first, second) = readings.split_at(ACCOUNTS.len());
    let total: i64 = first.iter().map(|(balance, _)| balance).sum();
    assert!(first != second || total == 6 * OPENING_BALANCE, "the total has changed: {first:?}");
    first == second
}

async fn read(client: &Client, account: &'static str) -> Option<(i64, u64)> {
    let record = client.get(account).await.ok()?.expect("an account has vanished");
    Some((str::from_utf8(&record.value).unwrap().parse().unwrap(), record.version))
}
