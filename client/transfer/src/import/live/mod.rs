//! A live Redis server as a source. Its databases and function libraries are copied through the cluster's Redis port.

mod changes;
mod copy;
pub mod follow;
mod inventory;
mod scan;
mod server;
mod stream;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use redis::pipe;
use thermocline_structures::{keys::DATABASES, rdb};

pub use self::server::Server;
use self::{changes::Changes, copy::Copier, inventory::Inventory, server::Connection};
use super::{pipeline::Import, redis_keys::checked_database};
use crate::{
    error::{Failure, Stop, TransferError},
    tally::Tally,
};

/// The import of one server.
pub struct LiveImport {
    import: Import,
    source: Connection,
    target: Connection,
    copiers: Arc<[Copier]>,
    inventory: Inventory,
    selected: Option<(u64, u8)>,
}

/// The source's database and the cluster's, if the URL selects one. A prefix separates its keys from those of database 0.
fn selection(from: Option<u64>, to: Option<u8>, prefix: &Bytes) -> Result<Option<(u64, u8)>, TransferError> {
    match (from, to) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(TransferError::Usage("--to-database requires a URL that ends in /DATABASE".to_owned())),
        (Some(from), Some(to)) => Ok(Some((from, to))),
        (Some(from), None) if !prefix.is_empty() => Ok(Some((from, 0))),
        (Some(from), None) => checked_database(from)
            .map(|to| Some((from, to)))
            .map_err(|reason| TransferError::Usage(format!("{reason}; choose one with --to-database"))),
    }
}

fn warn_of_layout(tally: &Tally, is_cluster_node: bool, selected: Option<(u64, u8)>, to_database: Option<u8>) {
    if is_cluster_node {
        tally.warn("the source is one node of a Redis Cluster; import from each primary");
    }
    if let (Some((_, to @ 1..)), None) = (selected, to_database) {
        tally.warn(&format!(
            "the keys go into database {to}, which gRPC clients cannot read; use --to-database 0 for them, \
             or --to-database {to} to silence this warning"
        ));
    }
}

fn warn_of_unselected(tally: &Tally, inventory: &Inventory, selected: u64) {
    const ADVICE: &str = "a URL without a database copies everything";
    for other in inventory.databases.iter().filter(|other| **other != selected) {
        tally.warn(&format!("database {other} also has keys; {ADVICE}"));
    }
    if inventory.has_libraries {
        tally.warn(&format!("the source also has function libraries; {ADVICE}"));
    }
}

/// Takes the inventory of a source that denies `INFO`.
async fn probe(source: &Connection, tally: &Tally) -> Inventory {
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

impl LiveImport {
    /// Connects to both servers, and writes nothing. `to_database` receives the database that the URL of `from` selects.
    pub async fn connect(
        import: Import,
        from: &Server,
        to: &Server,
        to_database: Option<u8>,
        timeout: Duration,
    ) -> Result<Self, TransferError> {
        let selected = selection(from.database, to_database, &import.prefix)?;
        let write_timeout = timeout.max(import.patience);
        let (source, target) = (from.connect(timeout).await?, to.connect(write_timeout).await?);
        let source_info = source.info().await.unwrap_or_default();
        check_servers(&source_info, &target.info().await?)?;
        let inventory = match Inventory::parse(&source_info) {
            Some(inventory) => inventory,
            None => probe(&source, &import.tally).await,
        };
        let (mut copiers, has_field_ttls) = (Vec::new(), inventory.has_field_ttls);
        for _ in 0..import.concurrency.max(1) {
            let (source, target) = (from.connect(timeout).await?, to.connect(write_timeout).await?);
            copiers.push(Copier { source, target, import: import.clone(), has_field_ttls });
        }
        warn_of_layout(&import.tally, inventory.is_cluster_node, selected, to_database);
        Ok(Self { import, source, target, copiers: copiers.into(), inventory, selected })
    }

    /// Copies the keys. An interruption is no error.
    pub async fn run(self) -> Result<(), TransferError> {
        let before = self.changes().await;
        let copied = match self.selected {
            Some((from, to)) => self.copy_selected(from, to).await,
            None => self.copy_server().await,
        };
        copied.map_err(|cause| self.import.incomplete(cause))?;
        let finding = match before.zip(self.changes().await).and_then(|(before, after)| after.has_grown_since(before)) {
            Some(false) => return Ok(()),
            Some(true) => "the source took writes during the copy",
            None => "the source does not show whether it took writes during the copy",
        };
        self.import
            .tally
            .warn(&format!("{finding}, so keys may be stale or missing; stop its writers, or use --follow"));
        Ok(())
    }

    async fn changes(&self) -> Option<Changes> {
        Changes::parse(&self.source.info().await.ok()?)
    }

    async fn copy_server(&self) -> Result<(), Stop> {
        for &database in &self.inventory.databases {
            match checked_database(database) {
                Ok(to) => scan::copy_database(&self.import, &self.source, &self.copiers, database, to).await?,
                Err(reason) => self.import.tally.skip(
                    format_args!("database {database}"),
                    format_args!("{reason}; import it with --to-database and a URL that ends in /{database}"),
                ),
            }
        }
        if self.inventory.has_libraries && !self.import.interrupt.asked() {
            self.copy_libraries().await;
        }
        Ok(())
    }

    async fn copy_selected(&self, from: u64, to: u8) -> Result<(), Stop> {
        warn_of_unselected(&self.import.tally, &self.inventory, from);
        scan::copy_database(&self.import, &self.source, &self.copiers, from, to).await
    }

    async fn copy_libraries(&self) {
        let sources = read_libraries(&self.source).await;
        for source in
            sources.inspect_err(|error| self.import.tally.skip("the function libraries", error)).unwrap_or_default()
        {
            if let Err(error) =
                self.target.query::<()>(pipe().cmd("FUNCTION").arg(("LOAD", "REPLACE", source.as_ref()))).await
            {
                self.import.tally.skip_library(&source, error);
            }
        }
    }
}

/// Refuses swapped or equal addresses: copying a collection onto itself would truncate it.
fn check_servers(source_info: &str, target_info: &str) -> Result<(), TransferError> {
    let problem = match [source_info, target_info].map(|info| info.contains("thermocline_version:")) {
        [_, false] => "the server at --to is not a Thermocline node",
        [true, _] => "the server at --from is a Thermocline node; copy a cluster with `thermoctl backup` and `restore`",
        _ => return Ok(()),
    };
    Err(TransferError::Usage(problem.to_owned()))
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
