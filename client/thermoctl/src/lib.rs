//! The command line of Thermocline, also as `kubectl-thermocline`.
//!
//! Contract: standard output carries the answer alone, in the form that `-o` asks for; remarks, progress and errors
//! go to standard error; the exit code tells programs what happened ([`ExitCode`]). An error says what to do next.
//!
//! The library exists for the binary and for demonstrations, which reuse [`workload`].

mod answers;
pub mod args;
mod cli;
mod command;
mod context;
mod end_marker;
mod error;
mod exit_code;
mod home;
mod interrupt;
mod output;
mod plugin;
mod relay;
mod top;
mod transfer;
pub mod workload;

use std::{ffi::OsString, io::Write, path::Path};

use clap::{CommandFactory, FromArgMatches};

use args::added::AddedOptions;
pub use error::CommandError;
pub use exit_code::ExitCode;

/// The binary's own name.
const PROGRAM: &str = "thermoctl";
/// Its name as a plugin of kubectl.
const PLUGIN: &str = "kubectl-thermocline";

/// What to do about an argument that is no text.
const NOT_TEXT: &str = "
Arguments must be valid UTF-8. Pass binary keys and values as base64, with --base64 (export: --base64-range;
import: --prefix-base64).
";

/// Runs a command line, `arguments[0]` being the program's name, and returns how it ended.
pub fn run(mut arguments: Vec<OsString>) -> ExitCode {
    if is_kubectl_plugin(arguments.first()) {
        return plugin::parse(arguments).map_or_else(|error| explained(&error), |parsed| ended(plugin::run(parsed)));
    }
    let marker = end_marker::EndMarker::take(&mut arguments);
    let code = match parse(arguments) {
        Ok((arguments, added)) => {
            start_log(arguments.global.verbose);
            ended(command::run(arguments, &added))
        }
        Err(error) => explained(&error),
    };
    let Some(marker) = marker else { return code };
    ended(marker.send(code).map(|()| code).map_err(CommandError::output))
}

/// The complete command line.
fn definition() -> clap::Command {
    AddedOptions::extend(cli::Cli::command())
}

fn parse(line: Vec<OsString>) -> Result<(cli::Cli, AddedOptions), clap::Error> {
    let matches = definition().try_get_matches_from(line)?;
    Ok((cli::Cli::from_arg_matches(&matches)?, AddedOptions::from_matches(&matches)?))
}

fn explained(error: &clap::Error) -> ExitCode {
    // Help and version are printed by the same path and are no failure.
    let _ = error.print();
    if error.kind() == clap::error::ErrorKind::InvalidUtf8 {
        let _ = std::io::stderr().lock().write_all(NOT_TEXT.as_bytes());
    }
    if error.exit_code() == 0 { ExitCode::Success } else { ExitCode::Usage }
}

fn ended(outcome: Result<ExitCode, CommandError>) -> ExitCode {
    outcome.unwrap_or_else(|error| {
        let _ = std::io::stderr().lock().write_all(error.report().as_bytes());
        error.exit_code()
    })
}

fn is_kubectl_plugin(program: Option<&OsString>) -> bool {
    program
        .and_then(|program| Path::new(program).file_stem())
        .is_some_and(|name| name == PLUGIN || name == "kubectl_thermocline")
}

fn start_log(verbose: u8) {
    let level = match verbose {
        0 => tracing::Level::ERROR,
        1 => tracing::Level::INFO,
        _ => tracing::Level::DEBUG,
    };
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(level)
        .with_writer(std::io::stderr)
        // A line that cannot be written, such as on a full device, is left out; telling so there would be a panic.
        .log_internal_errors(false)
        .with_ansi(false)
        .without_time()
        .finish();
    // Fails only where an embedding program has a subscriber already, which then stays.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugin_is_recognised_by_its_name() {
        for (name, expected) in
            [("/usr/bin/kubectl-thermocline", true), ("kubectl-thermocline", true), ("/usr/bin/thermoctl", false)]
        {
            assert_eq!(is_kubectl_plugin(Some(&OsString::from(name))), expected, "{name}");
        }
        assert!(!is_kubectl_plugin(None));
    }
}
