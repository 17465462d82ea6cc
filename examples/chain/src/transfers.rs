//! Generates blocks of random transfers.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::{Block, Chain, Write};

/// The balance of an account that has no record.
pub const INITIAL_BALANCE: u64 = 1_000_000;

/// The key of an account's balance.
pub fn account(number: u32) -> String {
    format!("account/{number}")
}

/// Decodes a balance.
pub fn balance(value: Option<&[u8]>) -> Result<u64> {
    let Some(value) = value else { return Ok(INITIAL_BALANCE) };
    Ok(u64::from_be_bytes(value.try_into().context("a balance must have 8 bytes")?))
}

/// A block that extends the tip. Each transfer moves a tenth of the sender's balance.
pub async fn next_block(chain: &Chain, random: &mut ChaCha8Rng, transfers: u32, accounts: u32) -> Result<Block> {
    anyhow::ensure!(accounts > 0, "transfers need at least one account");
    let parent = chain.tip().await?;
    let mut draw = || account(random.random_range(0..accounts));
    let pairs: Vec<[String; 2]> = (0..transfers).map(|_| [draw(), draw()]).collect();
    let mut balances: BTreeMap<String, u64> = pairs.iter().flatten().map(|key| (key.clone(), 0)).collect();
    let keys: Vec<String> = balances.keys().cloned().collect();
    for (amount, value) in balances.values_mut().zip(chain.read(&keys).await?) {
        *amount = balance(value.as_deref())?;
    }
    for [from, to] in pairs {
        let amount = balances[&from] / 10;
        *balances.entry(from).or_default() -= amount;
        *balances.entry(to).or_default() += amount;
    }
    let writes =
        balances.into_iter().map(|(key, amount)| Write { key, value: Some(amount.to_be_bytes().to_vec().into()) });
    Ok(Block { parent, writes: writes.collect() })
}
