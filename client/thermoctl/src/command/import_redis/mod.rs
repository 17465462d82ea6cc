//! `import --from`: copies the databases and function libraries of a Redis server through the cluster's Redis port.

mod copy;
mod inventory;
mod server;
mod stream;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream::iter};
use redis::pipe;
use thermocline_structures::{keys::DATABASES, rdb};

use self::{
    copy::{Copier, Outcome},
    inventory::Inventory,
    server::{Connection, Failure, Server},
};
use super::{
    Ended, import,
    import_tally::{RERUN, Tally, checked_database, key_label},
    progress,
};
use crate::{
    CommandError,
    args::{ImportArguments, added::AddedOptions},
    context::Context,
    interrupt::Interrupt,
};

/// The keys in flight on each pair of connections.
const PIPELINE_DEPTH: usize = 32;
/// A larger `SCAN` would block the source for too long.
const MAX_SCAN_COUNT: u32 = 10_000;

struct Import<'a> {
    tally: Tally<'a>,
    interrupt: Interrupt,
    source: Connection,
    target: Connection,
    copiers: Vec<Copier>,
    scan_count: u32,
}

pub(super) async fn run(context: &Context, arguments: &ImportArguments, added: &AddedOptions) -> Ended {
    let (from, to) = (Server::source(&added.redis)?, Server::target(context, &added.redis)?);
    let prefix = import::prefix(arguments, &added.import);
    let selected = selection(from.database, added.redis.to_database, &prefix)?;
    let (read_timeout, write_timeout) = (context.global.timeout, context.global.timeout.max(arguments.patience));
    let (source, target) = (from.connect(read_timeout).await?, to.connect(write_timeout).await?);
    let source_info = source.info().await.unwrap_or_default();
    check_servers(&source_info, &target.info().await?)?;

    let tally = Tally::new(&context.printer, progress::bar(&context.printer, None, false));
    let inventory = match Inventory::parse(&source_info) {
        Some(inventory) => inventory,
        None => probe(&source, &tally).await,
    };
    let mut copiers = Vec::new();
    for _ in 0..arguments.concurrency {
        copiers.push(Copier {
            source: from.connect(read_timeout).await?,
            target: to.connect(write_timeout).await?,
            prefix: prefix.clone(),
            retry_for: arguments.patience,
            counts_field_ttls: inventory.has_field_ttls,
        });
    }
    let interrupt = Interrupt::listen(
        || "finishing the keys in flight; press Ctrl-C again to exit now".to_owned(),
        || format!("aborted: some collections may be incomplete; {RERUN}"),
    )?;
    if inventory.is_cluster_node {
        tally.warn("the source is one node of a Redis Cluster; import from each primary");
    }
    if let (Some((_, to @ 1..)), None) = (selected, added.redis.to_database) {
        tally.warn(&format!(
            "the keys go into database {to}, which gRPC clients cannot read; use --to-database 0 for them, \
             or --to-database {to} to silence this warning"
        ));
    }
    let scan_count = MAX_SCAN_COUNT.min(arguments.batch * arguments.concurrency);
    let import = Import { tally, interrupt, source, target, copiers, scan_count };
    let result = match selected {
        Some((from, to)) => import.copy_selected(&inventory, from, to).await,
        None => import.copy_server(&inventory).await,
    };
    result.map_err(|error| import.tally.failure(error, RERUN))?;
    import.tally.report(&import.interrupt)
}

/// The source's database and the cluster's, if the URL selects one. A prefix separates its keys from those of database 0.
fn selection(from: Option<u64>, to: Option<u8>, prefix: &Bytes) -> Result<Option<(u64, u8)>, CommandError> {
    match (from, to) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(CommandError::Usage("--to-database requires a URL that ends in /DATABASE".to_owned())),
        (Some(from), Some(to)) => Ok(Some((from, to))),
        (Some(from), None) if !prefix.is_empty() => Ok(Some((from, 0))),
        (Some(from), None) => checked_database(from)
            .map(|to| Some((from, to)))
            .map_err(|reason| CommandError::Usage(format!("{reason}; choose one with --to-database"))),
    }
}

/// Takes the inventory of a source that denies `INFO`.
async fn probe(source: &Connection, tally: &Tally<'_>) -> Inventory {
    let (mut databases, mut probed) = (Vec::new(), 0);
    while probed < DATABASES.into() && source.select(probed).await.is_ok() {
        if !matches!(source.query(pipe().cmd("DBSIZE")).await, Ok((0u64,))) {
            databases.push(probed);
        }
        probed += 1;
    }
    tally.warn(&format!(
        "the source denies INFO, so databases from {probed} on and function libraries may go unnoticed"
    ));
    Inventory {
        databases,
        has_field_ttls: source.query::<()>(pipe().cmd("HPTTL").arg(("", "FIELDS", 1, ""))).await.is_ok(),
        has_libraries: read_libraries(source).await.is_ok_and(|sources| !sources.is_empty()),
        is_cluster_node: false,
    }
}

async fn read_libraries(source: &Connection) -> Result<Vec<Bytes>, Failure> {
    let (payload,): (Vec<u8>,) = source.query(pipe().cmd("FUNCTION").arg("DUMP")).await?;
    rdb::parse_libraries(&payload).ok_or_else(|| Failure::unexpected_reply("invalid FUNCTION DUMP payload".into()))
}

impl Import<'_> {
    async fn copy_server(&self, inventory: &Inventory) -> Result<(), Failure> {
        for &database in &inventory.databases {
            match checked_database(database) {
                Ok(to) => self.copy_database(database, to).await?,
                Err(reason) => self.tally.skip(
                    format_args!("database {database}"),
                    format_args!("{reason}; import it with --to-database and a URL that ends in /{database}"),
                ),
            }
        }
        if inventory.has_libraries && !self.interrupt.asked() {
            self.copy_libraries().await;
        }
        Ok(())
    }

    async fn copy_selected(&self, inventory: &Inventory, from: u64, to: u8) -> Result<(), Failure> {
        const ADVICE: &str = "a URL without a database copies everything";
        for other in inventory.databases.iter().filter(|other| **other != from) {
            self.tally.warn(&format!("database {other} also has keys; {ADVICE}"));
        }
        if inventory.has_libraries {
            self.tally.warn(&format!("the source also has function libraries; {ADVICE}"));
        }
        self.copy_database(from, to).await
    }

    async fn copy_libraries(&self) {
        let sources = read_libraries(&self.source).await;
        for source in sources.inspect_err(|error| self.tally.skip("the function libraries", error)).unwrap_or_default()
        {
            if let Err(error) =
                self.target.query::<()>(pipe().cmd("FUNCTION").arg(("LOAD", "REPLACE", source.as_ref()))).await
            {
                self.tally.skip_library(&source, error);
            }
        }
    }

    async fn copy_database(&self, from: u64, to: u8) -> Result<(), Failure> {
        self.source.select(from).await?;
        for copier in &self.copiers {
            copier.source.select(from).await?;
            copier.target.select(to.into()).await?;
        }
        let mut cursor = 0u64;
        loop {
            let ((next, mut keys),): ((u64, Vec<Vec<u8>>),) =
                self.source.query(pipe().cmd("SCAN").arg(cursor).arg("COUNT").arg(self.scan_count)).await?;
            // SCAN can repeat a key, which must not be copied twice at once. Sorted keys also batch by shard.
            keys.sort();
            keys.dedup();
            let shares = keys.chunks(keys.len().div_ceil(self.copiers.len()).max(1));
            try_join_all(self.copiers.iter().zip(shares).map(|(copier, keys)| {
                iter(keys).map(Ok).try_for_each_concurrent(PIPELINE_DEPTH, move |key| self.copy_key(copier, from, key))
            }))
            .await?;
            if next == 0 || self.interrupt.asked() {
                return Ok(());
            }
            cursor = next;
        }
    }

    async fn copy_key(&self, copier: &Copier, database: u64, key: &[u8]) -> Result<(), Failure> {
        if self.interrupt.asked() {
            return Ok(());
        }
        let (outcome, label) = (copier.copy(key).await?, || key_label(database, key));
        if !matches!(outcome, Outcome::Gone | Outcome::Skipped(_)) {
            self.tally.copied(1);
            self.tally.bar.inc(1);
        }
        match outcome {
            Outcome::Copied | Outcome::Gone => {}
            Outcome::Torn => {
                let problem = "changed while it was copied, so it may lack or repeat elements; stop its writers";
                self.tally.warn(&format!("{} {problem}", label()));
            }
            Outcome::WithoutFieldTtls(fields) => self.tally.drop_field_ttls(&label(), fields),
            Outcome::Skipped(reason) => self.tally.skip(label(), reason),
        }
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_keeps_its_number_unless_an_option_places_it() {
        for (from, to, prefix, expected) in [
            (None, None, "app:", Some(None)),
            (Some(1), None, "", Some(Some((1, 1)))),
            (Some(1), None, "db1:", Some(Some((1, 0)))),
            (Some(20), Some(4), "app:", Some(Some((20, 4)))),
            (Some(20), None, "", None),
            (None, Some(4), "", None),
        ] {
            assert_eq!(selection(from, to, &prefix.into()).ok(), expected);
        }
    }
}
