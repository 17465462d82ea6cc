//! Runs `kubectl`, which has the user's rights and knows the way to the API server.

use std::io;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::relay::Settings;
use crate::{CommandError, ExitCode, end_marker};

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

    /// Runs it as if it had been typed; its exit code.
    pub(super) fn typed(&self, arguments: &[&str]) -> Result<Option<i32>, CommandError> {
        Ok(self.command(arguments).status().map_err(not_started)?.code())
    }

    /// Runs it without input or output, and returns its exit code.
    pub(super) fn probe(&self, arguments: &[&str]) -> Result<ExitCode, CommandError> {
        let output = self.command(arguments).stdin(Stdio::null()).output().map_err(not_started)?;
        Ok(ExitCode::of(output.status.code()))
    }

    /// As [`Self::typed`], but it removes `marker` from the output, and returns the exit code that follows it.
    pub(super) fn until_marker(&self, arguments: &[&str], marker: &str) -> Result<Option<i32>, CommandError> {
        let (reader, writer) = io::pipe().map_err(not_started)?;
        let mut child = self.command(arguments).stdin(Stdio::piped()).stdout(writer).spawn().map_err(not_started)?;
        let copied = end_marker::copy_until(marker, reader, io::stdout().lock());
        // Waiting closes the input, which lets the command in the pod exit.
        let status = child.wait().map_err(not_started)?;
        let code = copied.map_err(CommandError::output)?;
        if code.is_none() && status.success() {
            let detail =
                "the output is truncated, because the connection closed early; run the command again".to_owned();
            return Err(CommandError::Fleet { attempted: "kubectl exec".to_owned(), detail, code: ExitCode::Failed });
        }
        Ok(code.map(i32::from).or_else(|| status.code()))
    }

    /// As [`Self::typed`], with `settings` on its standard input.
    pub(super) fn relaying(
        &self,
        arguments: &[&str],
        settings: Settings,
        asks: bool,
    ) -> Result<Option<i32>, CommandError> {
        // `writer` stays open until kubectl has exited: the command in the pod ends with its input.
        let (reader, writer) = io::pipe().map_err(not_started)?;
        let pipe = writer.try_clone().map_err(not_started)?;
        std::thread::spawn(move || settings.send(pipe, asks));
        Ok(self.command(arguments).stdin(reader).status().map_err(not_started)?.code())
    }
}

fn not_started(source: io::Error) -> CommandError {
    CommandError::Write { what: "to kubectl (is it on PATH?)".to_owned(), source }
}
