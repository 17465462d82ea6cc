//! Transfers between accounts in several shards. Every consistent state has the same total.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use thermocline_client::{Batch, Client, Error};
use tokio::task::JoinSet;

use crate::Cluster;

/// Running transfers. Dropping it stops them.
#[derive(Debug)]
pub struct Bank {
    stop: Arc<AtomicBool>,
    transfers: Arc<AtomicU64>,
    clients: JoinSet<BankReport>,
}

/// What the clients of a [`Bank`] saw.
#[derive(Debug, Default)]
pub struct BankReport {
    /// Acknowledged transfers.
    pub transfers: u64,
    /// The errors of failed requests. A conflict between two transfers is none.
    pub failures: Vec<String>,
    /// The duration of the slowest transfer.
    pub slowest: Duration,
}

impl Bank {
    /// The prefix of the accounts.
    pub const PREFIX: &'static str = "bank/";
    /// The number of accounts. Their values are decimal integers, and can be negative.
    pub const ACCOUNTS: usize = 20;
    /// The sum of all accounts.
    pub const TOTAL: i64 = 20_000;

    /// An account's key, from `bank/00` to `bank/19`.
    #[must_use]
    pub fn key(account: usize) -> String {
        format!("{}{account:02}", Self::PREFIX)
    }

    /// Splits the cluster at `bank/10`, creates the accounts, and starts transfers across that boundary. Each node is the only
    /// endpoint of one client.
    pub async fn start(cluster: &Cluster) -> Result<Self> {
        cluster.split(&Self::key(Self::ACCOUNTS / 2))?;
        let accounts = (0..Self::ACCOUNTS).fold(Batch::new(), |batch, account| batch.put(Self::key(account), "1000"));
        cluster.client().await?.write(accounts).await?;
        let mut bank = Self { stop: Arc::default(), transfers: Arc::default(), clients: JoinSet::new() };
        for (number, node) in cluster.endpoints()?.nodes().iter().enumerate() {
            let client = cluster.client_of(cluster.kv(&node.name)?).await?;
            bank.clients.spawn(run(client, number, Arc::clone(&bank.stop), Arc::clone(&bank.transfers)));
        }
        Ok(bank)
    }

    /// The transfers that were acknowledged so far.
    #[must_use]
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Lets the transfers in flight end.
    pub async fn stop(self) -> BankReport {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = BankReport::default();
        for report in self.clients.join_all().await {
            all.failures.extend(report.failures);
            all.slowest = all.slowest.max(report.slowest);
        }
        BankReport { transfers: self.transfers.load(Ordering::Relaxed), ..all }
    }

    /// Sums the accounts under `prefix`, which stands for [`PREFIX`](Self::PREFIX). No transfers may run on them.
    pub async fn total(client: &Client, prefix: &str) -> Result<i64> {
        let mut total = 0;
        for account in 0..Self::ACCOUNTS {
            total += balance(client, &format!("{prefix}{account:02}")).await?.0;
        }
        Ok(total)
    }
}

async fn run(client: Client, number: usize, stop: Arc<AtomicBool>, transfers: Arc<AtomicU64>) -> BankReport {
    let (mut report, half, mut round) = (BankReport::default(), Bank::ACCOUNTS / 2, 33 * number);
    while !stop.load(Ordering::Relaxed) {
        round += 1;
        let (from, to) = (Bank::key(round % half), Bank::key(half + round / half % half));
        let started = Instant::now();
        // All amounts go one way, so that torn transfers do not cancel out.
        match transfer(&client, from, to, 1 + (round % 97) as i64).await {
            Ok(has_committed) => {
                transfers.fetch_add(has_committed.into(), Ordering::Relaxed);
                report.slowest = report.slowest.max(started.elapsed());
            }
            Err(error) => {
                report.failures.push(format!("client {number}: {error:#}"));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
    report
}

async fn transfer(client: &Client, from: String, to: String, amount: i64) -> Result<bool> {
    let mut batch = Batch::new();
    for (key, change) in [(from, -amount), (to, amount)] {
        let (value, version) = balance(client, &key).await?;
        batch = batch.when_version(key.clone(), version).put(key, (value + change).to_string());
    }
    match client.write(batch).await {
        Ok(_) => Ok(true),
        Err(Error::ConditionFailed { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// An account's value and version.
async fn balance(client: &Client, key: &str) -> Result<(i64, u64)> {
    let record = client.get(key.to_owned()).await?.with_context(|| format!("the account {key} is missing"))?;
    Ok((std::str::from_utf8(&record.value)?.parse()?, record.version))
}
