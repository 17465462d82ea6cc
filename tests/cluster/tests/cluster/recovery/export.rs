//! `thermoctl export --consistent`.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_harness::{Bank, Cluster, Spec};

use crate::transfer::command;
use crate::transfer::files::store_every_kind;

fn export(cluster: &Cluster, options: &[&str]) -> Result<String> {
    let output = cluster.thermoctl(&["export"]).args(options).output()?;
    ensure!(output.status.success(), "export {options:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn balance(line: &str) -> Result<i64> {
    let record: Value = serde_json::from_str(line)?;
    Ok(record["value"].as_str().context("the record has no value")?.parse()?)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_export_during_transfers_has_the_exact_total() -> Result<()> {
    let cluster = Cluster::start(Spec::default())?;
    let bank = Bank::start(&cluster).await?;
    for round in 0..8 {
        let before = bank.transfers();
        thermocline_harness::until("a transfer commits", || {
            ensure!(bank.transfers() > before);
            Ok(())
        })?;
        let lines = export(&cluster, &["--consistent", "--prefix", Bank::PREFIX])?;
        assert_eq!(lines.lines().map(balance).sum::<Result<i64>>()?, Bank::TOTAL, "export {round}:\n{lines}");
    }
    assert_eq!(bank.stop().await.failures, Vec::<String>::new());
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn without_writes_it_equals_an_ordinary_export() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("m")?;
    let mut redis = cluster.connect("main-1")?;
    store_every_kind(&mut redis)?;
    for line in ["SET a/expired x PX 1", "XADD a/stream * field value", "SELECT 3", "SET mapped value"] {
        command(line).exec(&mut redis)?;
    }
    let selections: [&[&str]; 4] = [
        &[],
        &["--prefix", "n/large"],
        &["--format", "csv", "--allow-loss"],
        // "n/board\0" lies between a head and its elements.
        &["--base64-range", "--end", "bi9ib2FyZAA="],
    ];
    for options in selections {
        let expected = export(&cluster, options)?;
        let actual = export(&cluster, &[options, &["--consistent"]].concat())?;
        for (actual, expected) in actual.lines().zip(expected.lines()) {
            assert!(actual == expected, "{options:?}: {actual:.200} instead of {expected:.200}");
        }
        assert_eq!(actual.lines().count(), expected.lines().count(), "{options:?}");
    }
    cluster.finish()
}
