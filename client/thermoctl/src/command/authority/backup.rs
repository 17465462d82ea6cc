//! `authority backup` and `authority restore`.

use jiff::Timestamp;
use serde_json::json;
use thermocline_backup::{BackupName, CellBackup};

use super::connect;
use crate::ExitCode;
use crate::cli::{BackupArguments, CellRestoreArguments};
use crate::command::Ended;
use crate::command::backup::{Command, name_or_time, random_id};
use crate::context::Context;
use crate::output::{bytes, count};

pub(super) async fn backup(context: &Context, pool: Option<&str>, arguments: &BackupArguments) -> Ended {
    let command = Command::open(context, &arguments.repository)?;
    match &arguments.name {
        _ if arguments.list => list(context, &command).await,
        Some(name) if arguments.delete => delete(context, &command, name).await,
        name if arguments.verify => {
            let work = Box::pin(command.repository.verify_cell_backup(name.as_ref()));
            report(context, &command.follow("the verification", work).await?, "is intact")
        }
        name => {
            let (cell, id) = (connect(context, pool)?, random_id());
            let name = name_or_time(name.clone(), &id)?;
            let work = Box::pin(command.repository.back_up_cell(&cell, name, id, Timestamp::now()));
            report(context, &command.follow("the backup", work).await?, "is complete")
        }
    }
}

/// Reads the backup twice, because a cell that has a part of a damaged one is of no use.
pub(super) async fn restore(context: &Context, pool: Option<&str>, arguments: &CellRestoreArguments) -> Ended {
    let (command, cell) = (Command::open(context, &arguments.repository)?, connect(context, pool)?);
    let verification = Box::pin(command.repository.verify_cell_backup(arguments.name.as_ref()));
    let backup = command.follow("the verification", verification).await?;
    command.follow("the restore", Box::pin(command.repository.restore_cell(&cell, &backup))).await?;
    context.printer.remark(&format!(
        "the history ends at {:.0}; it continues once the surviving or a restored cluster ships to this cell",
        backup.started_at
    ));
    report(context, &backup, "is restored")
}

async fn list(context: &Context, command: &Command<'_>) -> Ended {
    let listing = command.follow("listing the backups", Box::pin(command.repository.list_cell_backups())).await?;
    let row = |backup: &CellBackup| {
        let CellBackup { name, started_at, height, rows, .. } = backup;
        vec![name.to_string(), format!("{started_at:.0}"), height.to_string(), count(*rows), bytes(backup.bytes)]
    };
    let (printer, header) = (context.printer, ["NAME", "STARTED", "HEIGHT", "ROWS", "SIZE"]);
    printer.print(&listing.backups, |backups| printer.table(&header, backups.iter().map(row).collect()))?;
    for name in &listing.incomplete {
        printer.warn(&format!("the backup {name} is incomplete; unless it is running, remove it with --delete"));
    }
    listing.damaged.iter().for_each(|error| printer.warn(&error.to_string()));
    Ok(if listing.damaged.is_empty() { ExitCode::Success } else { ExitCode::Failed })
}

async fn delete(context: &Context, command: &Command<'_>, name: &BackupName) -> Ended {
    let freed = command.follow("deleting the backup", Box::pin(command.repository.delete_cell_backup(name))).await?;
    let answer = json!({"name": name, "freedBytes": freed});
    context.printer.print(&answer, |_| format!("deleted the backup {name}, and freed {}\n", bytes(freed)))?;
    Ok(ExitCode::Success)
}

fn report(context: &Context, backup: &CellBackup, outcome: &str) -> Ended {
    let (name, rows, size) = (&backup.name, count(backup.rows), bytes(backup.bytes));
    context.printer.print(backup, |_| format!("the cell's backup {name} (rows: {rows}, {size}) {outcome}\n"))?;
    Ok(ExitCode::Success)
}
