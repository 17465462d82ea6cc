//! Runs `kubectl`, which has the user's rights and knows the way to the API server.

use std::io;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::end_marker::EndMarker;
use crate::relay::Settings;
use crate::{CommandError, ExitCode};

/// The standard input of a command in a pod.
pub(super) enum Input {
    /// That of this process.
    Inherited,
    /// Empty, and open until the output has been read.
    Held,
    /// These settings, and the user's answer if the command `asks`. It stays open until the command exits.
    Relayed { settings: Settings, asks: bool },
}

/// A `kubectl` for one namespace.
pub struct Kubectl {
    arguments: Vec<String>,
}

impl Kubectl {
    pub(super) fn new(namespace: Option<String>, context: Option<String>) -> Self {
        let option = |name: &str, value: Option<String>| value.map(|value| format!("--{name}={value}"));
        Self { arguments: option("namespace", namespace).into_iter().chain(option("context", context)).collect() }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(&self.arguments).args(arguments);
        command
    }

    /// What it printed.
    pub(super) fn text(&self, arguments: &[&str]) -> Result<String, CommandError> {
        let output = self.command(arguments).stdin(Stdio::null()).output().map_err(not_started)?;
        let Output { status, stdout, stderr } = output;
        if status.success() {
            return Ok(String::from_utf8_lossy(&stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&stderr).trim().to_owned();
        let code = if said.contains("(NotFound)") { ExitCode::NotFound } else { ExitCode::Failed };
        Err(CommandError::Fleet { attempted: format!("kubectl {}", arguments.join(" ")), detail: said, code })
    }

    /// What it printed, as JSON.
    pub(super) fn json(&self, arguments: &[&str]) -> Result<Value, CommandError> {
        let text = self.text(&[arguments, &["-o", "json"]].concat())?;
        serde_json::from_str(&text).map_err(|error| CommandError::Encode(error.into()))
    }

    /// Runs it without input or output, and returns its exit code.
    pub(super) fn probe(&self, arguments: &[&str]) -> Result<ExitCode, CommandError> {
        let output = self.command(arguments).stdin(Stdio::null()).output().map_err(not_started)?;
        Ok(ExitCode::of(output.status.code()))
    }

    /// Runs `kubectl exec`, and removes `marker` from its output. Returns the exit code of the command in the pod, or
    /// `None` if the connection closed before the marker.
    pub(super) fn exec(
        &self,
        arguments: &[&str],
        input: Input,
        marker: Option<&EndMarker>,
    ) -> Result<Option<ExitCode>, CommandError> {
        let mut command = self.command(arguments);
        let (reader, writer) = io::pipe().map_err(not_started)?;
        if !matches!(input, Input::Inherited) {
            command.stdin(reader);
        }
        if let Input::Relayed { settings, asks } = input {
            let pipe = writer.try_clone().map_err(not_started)?;
            std::thread::spawn(move || settings.send(pipe, asks));
        }
        let Some(marker) = marker else {
            return Ok(Some(ExitCode::of(command.status().map_err(not_started)?.code())));
        };
        let mut child = command.stdout(Stdio::piped()).spawn().map_err(not_started)?;
        let copied = child.stdout.take().map_or(Ok(None), |output| marker.copy_until(output, io::stdout().lock()));
        // Any other command would take the end of its input for an interruption.
        if marker.awaits_eof {
            drop(writer);
        }
        let status = child.wait().map_err(not_started)?;
        Ok(match copied.map_err(CommandError::output)? {
            Some(code) => Some(ExitCode::of(Some(code.into()))),
            None => (!status.success()).then(|| ExitCode::of(status.code())),
        })
    }
}

fn not_started(source: io::Error) -> CommandError {
    CommandError::Write { what: "to kubectl (is it on PATH?)".to_owned(), source }
}
