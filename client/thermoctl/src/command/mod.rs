//! The commands, one file each. Each takes the context and its own options and returns how it ended.

mod authority;
mod auxiliary;
mod backup;
mod bench;
mod clocks;
mod columns;
mod completion;
mod del;
mod delete;
mod demo;
mod drain;
mod expire;
mod explain;
mod export;
mod fleet;
mod forecast;
mod get;
mod heat;
mod import;
mod key_range;
mod local;
mod manifests;
mod move_range;
mod moves;
mod objects;
mod policy;
mod prefixes;
mod progress;
mod put;
mod recover;
mod reference;
mod restore;
mod scan;
mod scrub;
mod shards;
mod simulate;
mod slow;
mod stats;
mod tiers;
mod time_left;
mod top;
mod watch;

pub use self::completion::completion_of;
use crate::{
    CommandError, ExitCode, PROGRAM,
    args::{Command, added::AddedOptions},
    cli::{AnyCommand, Cli},
    context::Context,
};

/// How a command ends.
type Ended = Result<ExitCode, CommandError>;

/// Runs a command on a runtime of its own.
///
/// # Errors
/// What the command met.
pub fn run(arguments: Cli, added: &AddedOptions) -> Ended {
    let is_administrative = arguments.command.is_administrative() || added.del.all_databases;
    let context = Context::new(arguments.global, arguments.client, is_administrative);
    let command = arguments.command;
    if let AnyCommand::Base(command) = &command {
        match &**command {
            Command::Completion { shell } => {
                return completion_of(context.printer, crate::definition(), *shell, PROGRAM);
            }
            Command::Simulate(arguments) => return simulate::run(&context, arguments),
            _ => {}
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|source| CommandError::Write { what: "the runtime's threads".to_owned(), source })?;
    runtime.block_on(dispatch(&context, command, added))
}

async fn dispatch(context: &Context, command: AnyCommand, added: &AddedOptions) -> Ended {
    match command {
        AnyCommand::Base(command) => Box::pin(dispatch_base(context, *command, added)).await,
        AnyCommand::Authority(arguments) => Box::pin(authority::run(context, &arguments)).await,
        AnyCommand::Expire(arguments) => expire::run(context, &arguments).await,
        AnyCommand::Clocks(arguments) => Box::pin(clocks::run(context, &arguments)).await,
        AnyCommand::Recover(arguments) => Box::pin(recover::run(context, &arguments)).await,
        AnyCommand::Watch(arguments) => Box::pin(watch::run(context, &arguments)).await,
        AnyCommand::Stats(arguments) => stats::run(context, &arguments).await,
        AnyCommand::Slow(arguments) => Box::pin(slow::run(context, &arguments)).await,
        AnyCommand::Scrub(arguments) => Box::pin(scrub::run(context, &arguments)).await,
        AnyCommand::Backup(arguments) => Box::pin(backup::backup(context, &arguments)).await,
        AnyCommand::Restore(arguments) => Box::pin(restore::run(context, &arguments)).await,
        AnyCommand::Verify(arguments) => Box::pin(backup::verify(context, &arguments)).await,
    }
}

async fn dispatch_base(context: &Context, command: Command, added: &AddedOptions) -> Ended {
    match command {
        Command::Put(arguments) => put::run(context, &arguments, &added.put).await,
        Command::Get(arguments) => get::run(context, &arguments).await,
        Command::Del(arguments) if arguments.keys.is_empty() => del::range(context, &added.del, arguments.base64).await,
        Command::Del(arguments) => del::run(context, &arguments).await,
        Command::Scan(arguments) => scan::run(context, &arguments, &added.range).await,
        Command::Import(arguments) => import::run(context, &arguments, added).await,
        Command::Export(arguments) => export::run(context, &arguments, &added.export).await,
        Command::Heat(arguments) => heat::run(context, &arguments, &added.heat).await,
        Command::Explain(arguments) => explain::run(context, &arguments).await,
        Command::Tiers if added.tiers.forecast => forecast::run(context).await,
        Command::Tiers if added.tiers.by_prefix => prefixes::run(context).await,
        Command::Tiers => tiers::run(context).await,
        Command::Shards => shards::run(context).await,
        Command::Policy(arguments) => policy::run(context, &arguments.command).await,
        Command::Move(arguments) => move_range::run(context, &arguments, &added.range).await,
        Command::Moves(arguments) => moves::run(context, &arguments).await,
        Command::Bench(arguments) => Box::pin(bench::run(context, &arguments, &added.bench)).await,
        Command::Top(arguments) => top::run(context, &arguments).await,
        Command::Local(arguments) => Box::pin(local::run(context, &arguments.command, added.has_manifests)).await,
        Command::Demo(arguments) => Box::pin(demo::run(context, &arguments, &added.demo)).await,
        Command::Apply(arguments) => objects::apply(context, &arguments.file).await,
        Command::Describe(arguments) => objects::describe(context, &arguments).await,
        Command::Delete(arguments) => objects::delete(context, &arguments).await,
        Command::Drain(arguments) => drain::run(context, &arguments).await,
        Command::Validate(arguments) => objects::validate(context, &arguments),
        // Handled before a runtime is needed.
        Command::Completion { .. } | Command::Simulate(_) => Ok(ExitCode::Success),
    }
}
