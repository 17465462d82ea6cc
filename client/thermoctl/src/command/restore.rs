//! `restore`, with the confirmation of `--replace`.

use jiff::Timestamp;
use serde_json::json;
use thermocline_backup::{KeyChoice, RestoreOptions, RestorePlan, SourceChoice, abandon_restore};

use super::{
    Ended,
    backup::{Command, outcome_line},
};
use crate::{
    CommandError, ExitCode,
    cli::RestoreArguments,
    context::{Context, typed_bytes},
    output::{bytes, count, printable_lines, record_count},
};

pub(super) async fn run(context: &Context, arguments: &RestoreArguments) -> Ended {
    let options = options(arguments)?;
    let command = Command::open(context, &arguments.repository)?;
    let (cluster, keys) = (command.cluster().await?, options.keys.clone());
    if arguments.abandon {
        let name =
            command.follow("abandoning the restore", abandon_restore(&cluster, &command.repository, &keys)).await?;
        let line = match name.as_str() {
            "" => "abandoned the restore that the cluster was waiting for\n".to_owned(),
            name => format!("abandoned the restore of backup {name}; the cluster keeps the part that was loaded\n"),
        };
        context.printer.print(&json!({"abandoned": name}), |_| printable_lines(&line))?;
        return Ok(ExitCode::Success);
    }
    if arguments.replace && !arguments.yes && !command.is_interactive {
        return Err(CommandError::Usage(format!("--replace deletes {}; pass --yes to confirm", scope(&keys))));
    }
    let planning = RestorePlan::new(&cluster, &command.repository, options, Timestamp::now);
    let plan = command.follow("the restore", Box::pin(planning)).await?;
    let shown = plan.warnings().len();
    plan.warnings().iter().for_each(|warning| context.printer.warn(warning));
    if arguments.replace
        && let Err(error) = confirm(context, &command, &plan, &keys, arguments.yes).await
    {
        plan.cancel().await;
        return Err(error);
    }
    let restored = command.follow("the restore", Box::pin(plan.run())).await?;
    restored.warnings.iter().skip(shown).for_each(|warning| context.printer.warn(warning));
    let time = restored.summary.consistent_at.map(|time| format!(" as of {time}")).unwrap_or_default();
    let outcome = format!("is restored{}{time}", place(&keys));
    context.printer.print(&restored, |restored| outcome_line(&restored.summary, &outcome))?;
    Ok(ExitCode::Success)
}

fn options(arguments: &RestoreArguments) -> Result<RestoreOptions, CommandError> {
    let bound = |text: Option<&str>, what| {
        text.map(|text| typed_bytes(text, arguments.base64, what).map(Into::into)).transpose()
    };
    let (start, end) = (bound(arguments.start.as_deref(), "start key")?, bound(arguments.end.as_deref(), "end key")?);
    let mut options = RestoreOptions::default();
    if let Some(from) = arguments.prefix.clone() {
        options.keys = KeyChoice::Prefix { from, to: arguments.new_prefix.clone() };
    } else if start.is_some() || end.is_some() || arguments.stored_keys {
        options.keys = KeyChoice::Range { start, end, stored: arguments.stored_keys };
    } else if arguments.base64 {
        return Err(CommandError::Usage("--base64 needs --start or --end".to_owned()));
    }
    let sources = [
        arguments.name.clone().map(SourceChoice::Named),
        arguments.at.clone(),
        arguments.before.map(SourceChoice::Before),
    ];
    options.source = sources.into_iter().flatten().next().unwrap_or_default();
    (options.replace, options.skip_space_check) = (arguments.replace, arguments.skip_space_check);
    options.shares_memory = arguments.repository.relayed;
    Ok(options)
}

async fn confirm(
    context: &Context,
    command: &Command<'_>,
    plan: &RestorePlan<'_>,
    keys: &KeyChoice,
    is_confirmed: bool,
) -> Result<(), CommandError> {
    let (existing, truncated) = command.follow("the restore", plan.existing_keys()).await?;
    let source = plan.summary();
    let about = format!(
        "--replace deletes {} (now {}{}), and restores {} ({}) as of {:.0} from the backup {}",
        scope(keys),
        if truncated { "at least " } else { "" },
        count(existing),
        record_count(source.records),
        bytes(source.bytes),
        source.consistent_at.unwrap_or(source.started_at),
        source.name,
    );
    if is_confirmed {
        context.printer.warn(&about);
    } else if !command
        .confirm(&about)
        .map_err(|source| CommandError::Read { path: "the confirmation".into(), source })?
    {
        return Err(CommandError::Usage("nothing was deleted or restored".to_owned()));
    }
    Ok(())
}

/// Empty, or with a leading space.
fn place(keys: &KeyChoice) -> String {
    match keys {
        KeyChoice::Prefix { from, to } => format!(" under {:?}", to.as_ref().unwrap_or(from)),
        KeyChoice::Range { start, end, .. } => [("from", start), ("before", end)]
            .into_iter()
            .filter_map(|(word, key)| Some(format!(" {word} \"{}\"", key.as_ref()?.escape_ascii())))
            .collect(),
        _ => String::new(),
    }
}

fn scope(keys: &KeyChoice) -> String {
    let extent = match keys {
        KeyChoice::Prefix { .. } => ", in all Redis databases",
        KeyChoice::Range { stored: false, .. } => ", in Redis database 0",
        KeyChoice::Range { .. } => ", with the other Redis databases and the function libraries that are stored there",
        _ => " of the cluster",
    };
    format!("every key{}{extent}", place(keys))
}
