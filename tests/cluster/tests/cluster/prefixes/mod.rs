//! Rules by prefix: tier bounds, quotas, and rules that cannot be followed.

mod pins;
mod quotas;

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use serde_json::{Value, json};
use thermocline_client::{Batch, Client};
use thermocline_harness::{Cluster, Spec, until};

/// The records of one MiB.
const MIB: usize = 256;

fn spec() -> Spec {
    Spec::default().paused().object("StorageTier", "hot", json!({"size": "32Mi"}))
}

fn key(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:06}")
}

/// Incompressible.
fn value(number: usize) -> Vec<u8> {
    let mut value = vec![0; (1 << 20) / MIB];
    ChaCha8Rng::seed_from_u64(number as u64).fill(&mut value[..]);
    value
}

async fn write(client: &Client, prefix: &str, numbers: Range<usize>) -> Result<()> {
    for first in numbers.clone().step_by(64) {
        let part = first..numbers.end.min(first + 64);
        client.write(part.fold(Batch::new(), |batch, number| batch.put(key(prefix, number), value(number)))).await?;
    }
    Ok(())
}

async fn verify(client: &Client, prefix: &str, numbers: impl Iterator<Item = usize>) -> Result<()> {
    for number in numbers {
        let record = client.get(key(prefix, number)).await?;
        ensure!(record.is_some_and(|record| record.value == value(number)), "{} is wrong", key(prefix, number));
    }
    Ok(())
}

fn set_rules(cluster: &Cluster, rules: &Value) -> Result<()> {
    cluster.apply("MigrationPolicy", "manual", json!({"prefixes": rules}))
}

/// Waits for a condition of the policy with this reason, whose message has all of `words`.
fn until_condition(cluster: &Cluster, reason: &str, words: &[&str]) -> Result<()> {
    until(&format!("the policy reports {reason} with {words:?}"), || {
        let policy = cluster.run(&["get", "migrationpolicy", "manual"])?;
        let mut conditions = policy["status"]["conditions"].as_array().into_iter().flatten();
        let message = conditions.find(|one| one["reason"] == reason).map(|one| one["message"].to_string());
        ensure!(message.is_some_and(|text| words.iter().all(|word| text.contains(*word))), "{}", policy["status"]);
        Ok(())
    })
}

/// Waits until a rule's entry in `thermoctl tiers --by-prefix` satisfies `holds`.
fn until_rule(cluster: &Cluster, name: &str, goal: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    until(&format!("the rule {name} {goal}"), || {
        let output = cluster.run(&["tiers", "--by-prefix"])?;
        let mut rules = output["prefixes"].as_array().into_iter().flatten();
        let rule = rules.find(|rule| rule["name"] == name).with_context(|| output.to_string())?;
        ensure!(holds(rule), "{rule}");
        Ok(())
    })
}

/// The bytes of one copy of a rule's records in a tier.
fn bytes_in(rule: &Value, tier: &str) -> u64 {
    let tiers = rule["tiers"].as_array().into_iter().flatten();
    tiers.filter(|one| one["tier"] == tier).filter_map(|one| one["usedBytes"].as_u64()).sum()
}
