//! `import --from`: copies a Redis database through the cluster's Redis port.

mod copy;
mod server;

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};

use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use indicatif::ProgressBar;
use serde::Serialize;
use thermocline_client::DisplayKey;

use self::{
    copy::{Copier, Outcome},
    server::{Connection, Failure, Server},
};
use super::{Ended, progress};
use crate::{
    CommandError, ExitCode,
    args::{ImportArguments, added::AddedOptions},
    context::Context,
    interrupt::Interrupt,
    output::{printable, record_count},
};

/// The keys in flight on each pair of connections.
const PIPELINE_DEPTH: usize = 32;
const MAX_SKIP_WARNINGS: u64 = 100;
/// A larger `SCAN` would block the source for too long.
const MAX_SCAN_COUNT: u32 = 10_000;
/// The names under which `INFO` of Redis and of Valkey counts the hashes that have fields with a TTL.
const FIELD_TTL_COUNTS: [&str; 2] = ["subexpiry", "keys_with_volatile_items"];
const RERUN: &str = "run the same command again to copy every key";

#[derive(Debug, Serialize)]
struct Imported {
    records: u64,
    skipped: u64,
    seconds: f64,
}

struct Import<'a> {
    context: &'a Context,
    interrupt: Interrupt,
    /// Its position is the number of keys copied.
    bar: ProgressBar,
    skipped: AtomicU64,
}

pub(super) async fn run(context: &Context, arguments: &ImportArguments, added: &AddedOptions) -> Ended {
    let (source, target) = (Server::source(&added.redis)?, Server::target(context, &added.redis)?);
    let prefix = added.import.prefix.prefix_base64.clone().unwrap_or_else(|| arguments.prefix.clone().into());
    let mut copiers = Vec::new();
    for _ in 0..arguments.concurrency {
        copiers.push(Copier {
            source: source.connect(context.global.timeout).await?,
            target: target.connect(context.global.timeout.max(arguments.patience)).await?,
            prefix: prefix.clone(),
            retry_for: arguments.patience,
        });
    }
    let scanner = source.connect(context.global.timeout).await?;
    let source_info = scanner.info().await.unwrap_or_default();
    check_servers(&source_info, &target.connect(context.global.timeout).await?.info().await?)?;
    for warning in omissions(&source_info, source.database()) {
        context.printer.warn(&format!("warning: {warning}"));
    }

    let interrupt = Interrupt::listen(
        || "finishing the keys in flight; press Ctrl-C again to exit now".to_owned(),
        || format!("aborted: some collections may be incomplete; {RERUN}"),
    )?;
    let import = Import { context, interrupt, bar: progress::bar(&context.printer, None, false), skipped: 0.into() };
    let start = Instant::now();
    let result = import.copy_all(&scanner, &copiers, MAX_SCAN_COUNT.min(arguments.batch * arguments.concurrency)).await;
    let imported = Imported {
        records: import.bar.position(),
        skipped: import.skipped.load(Relaxed),
        seconds: start.elapsed().as_secs_f64(),
    };
    import.bar.finish_and_clear();
    result.map_err(|error| CommandError::Fleet {
        attempted: "the import".to_owned(),
        detail: format!(
            "{error}; it copied {}, and some collections may be incomplete; {RERUN}",
            record_count(imported.records)
        ),
        code: ExitCode::Partial,
    })?;
    import.report(&imported)
}

impl Import<'_> {
    async fn copy_all(&self, scanner: &Connection, copiers: &[Copier], page: u32) -> Result<(), Failure> {
        let mut cursor = 0u64;
        loop {
            let ((next, mut keys),): ((u64, Vec<Vec<u8>>),) =
                scanner.query(redis::pipe().cmd("SCAN").arg(cursor).arg("COUNT").arg(page)).await?;
            // SCAN can repeat a key, which must not be copied twice at once. Sorted keys also batch by shard.
            keys.sort();
            keys.dedup();
            let shares = keys.chunks(keys.len().div_ceil(copiers.len()).max(1));
            try_join_all(copiers.iter().zip(shares).map(|(copier, keys)| {
                stream::iter(keys).map(Ok).try_for_each_concurrent(PIPELINE_DEPTH, |key| self.copy_one(copier, key))
            }))
            .await?;
            if next == 0 || self.interrupt.asked() {
                return Ok(());
            }
            cursor = next;
        }
    }

    async fn copy_one(&self, copier: &Copier, key: &[u8]) -> Result<(), Failure> {
        if self.interrupt.asked() {
            return Ok(());
        }
        match copier.copy(key).await? {
            Outcome::Copied => self.bar.inc(1),
            Outcome::Torn => {
                self.bar.inc(1);
                let problem = "changed while it was copied, so it may lack or repeat elements; stop its writers";
                self.bar.suspend(|| self.context.printer.warn(&format!("warning: {} {problem}", DisplayKey(key))));
            }
            Outcome::Gone => {}
            Outcome::Skipped(reason) => {
                if self.skipped.fetch_add(1, Relaxed) < MAX_SKIP_WARNINGS {
                    let warning = format!("warning: skipped {}: {}", DisplayKey(key), printable(&reason));
                    self.bar.suspend(|| self.context.printer.warn(&warning));
                }
            }
        }
        Ok(())
    }

    fn report(&self, imported: &Imported) -> Ended {
        self.context.printer.print(imported, |Imported { records, skipped, seconds }| {
            format!("{} imported in {seconds:.1} s, {skipped} skipped", record_count(*records))
        })?;
        if self.interrupt.asked() {
            self.context.printer.warn(&format!("interrupted; {RERUN}"));
            return Ok(ExitCode::Interrupted);
        }
        Ok(if imported.skipped > 0 { ExitCode::Partial } else { ExitCode::Success })
    }
}

/// Refuses swapped or equal addresses: copying a collection onto itself would truncate it.
fn check_servers(source_info: &str, target_info: &str) -> Result<(), CommandError> {
    let problem = match [source_info, target_info].map(|info| info.contains("thermocline_version:")) {
        [_, false] => "the server at --to is not a Thermocline node",
        [true, _] => "the server at --from is a Thermocline node; copy a cluster with `thermoctl backup` and `restore`",
        _ => return Ok(()),
    };
    Err(CommandError::Usage(problem.to_owned()))
}

/// Describes the data that the source's `INFO` shows and this import does not reach.
fn omissions(info: &str, database: i64) -> impl Iterator<Item = String> {
    info.lines().filter_map(move |line| {
        if line == "cluster_enabled:1" {
            return Some("the source is one node of a Redis Cluster; import from each primary".to_owned());
        }
        let (other, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
        if other.parse::<i64>().ok()? != database {
            return Some(format!("database {other} also has keys; import it with a URL that ends in /{other}"));
        }
        let mut counts = counts.split(',').filter_map(|count| count.split_once('='));
        let (_, hashes) = counts.find(|(name, count)| FIELD_TTL_COUNTS.contains(name) && *count != "0")?;
        Some(format!("hashes with TTLs on single fields: {hashes}; those fields are copied without their TTL"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttls_of_hash_fields_cause_a_warning() {
        for (counts, warnings) in [("subexpiry=0", 0), ("subexpiry=2", 1), ("keys_with_volatile_items=2", 1)] {
            let info = format!("# Keyspace\r\ndb0:keys=5,expires=1,avg_ttl=9,{counts}\r\n");
            assert_eq!(omissions(&info, 0).filter(|warning| warning.contains("fields: 2;")).count(), warnings);
        }
    }
}
