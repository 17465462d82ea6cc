//! `kubectl thermocline`: a store on Kubernetes, with the rights and the settings that `kubectl` has.
//!
//! Contract: nothing but `kubectl` speaks to the API server, so whatever lets it in lets this in. What concerns objects is done by
//! them; every other command of `thermoctl` runs in a pod of the store, where its nodes can be reached.

mod args;
mod kubectl;
mod migrations;
mod report;
mod status;
mod store;

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};

use self::args::{Arguments, Command};
use self::kubectl::Kubectl;
use crate::command::completion_of;
use crate::output::Printer;
use crate::{CommandError, ExitCode, PLUGIN};

/// Parses the command line, `arguments[0]` being the program's name.
pub fn parse(arguments: Vec<OsString>) -> Result<Arguments, clap::Error> {
    // As the person typed it: kubectl finds the plugin by its file's name.
    let mut definition = Arguments::command().name(PLUGIN).bin_name("kubectl thermocline");
    definition.try_get_matches_from_mut(arguments).and_then(|matches| Arguments::from_arg_matches(&matches))
}

/// Carries a command out.
///
/// # Errors
/// What `kubectl` said.
pub fn run(arguments: Arguments) -> Result<ExitCode, CommandError> {
    let Arguments { namespace, context, store, output, command } = arguments;
    let printer = Printer { format: output, styled: false };
    let kubectl = Kubectl::new(namespace, context);
    match command {
        Command::Status => status::run(&kubectl, printer),
        Command::Plan => migrations::plan(&kubectl, printer),
        Command::Approve { migration } => {
            migrations::change(&kubectl, printer, &migration, r#"{"spec":{"approved":true}}"#, "is approved")
        }
        Command::Cancel { migration } => {
            migrations::change(&kubectl, printer, &migration, r#"{"spec":{"desired":"Cancel"}}"#, "is being cancelled")
        }
        Command::Drain { node, cancel } => store::drain(&kubectl, printer, &node, cancel),
        Command::Report { file } => report::run(&kubectl, printer, &file),
        Command::Completion { shell } => completion_of(printer, Arguments::command(), shell, PLUGIN),
        Command::InPod(words) => store::run_in_pod(&kubectl, store.as_deref(), printer, &words),
    }
}
