//! Ctrl-C of a command that has something to end, or SIGTERM: the first asks it to, the second ends the process.

use std::io::{self, IsTerminal, Write};

pub use thermocline_transfer::Interrupt;
use tokio::signal::unix::{SignalKind, signal};

use crate::{CommandError, ExitCode};

/// Listens from now on, to the end of the process. `first` and `second` give what is said when it is asked once and again;
/// nothing where they give nothing.
///
/// # Errors
/// That signals cannot be listened to.
pub fn listen(
    first: impl FnOnce() -> String + Send + 'static,
    second: impl FnOnce() -> String + Send + 'static,
) -> Result<Interrupt, CommandError> {
    let (ask, interrupt) = Interrupt::asked_by();
    forward(ask, first, second).map(|()| interrupt)
}

/// As [`listen`], for an [`Interrupt`] that exists already.
pub fn forward(
    ask: tokio::sync::watch::Sender<bool>,
    first: impl FnOnce() -> String + Send + 'static,
    second: impl FnOnce() -> String + Send + 'static,
) -> Result<(), CommandError> {
    let listened =
        |kind| signal(kind).map_err(|source| CommandError::Read { path: "the process's signals".into(), source });
    let (mut typed, mut sent) = (listened(SignalKind::interrupt())?, listened(SignalKind::terminate())?);
    tokio::spawn(async move {
        let mut next = async || tokio::select! { _ = typed.recv() => {} _ = sent.recv() => {} };
        next().await;
        // Said before anything comes of it.
        say(&first());
        ask.send_replace(true);
        next().await;
        say(&second());
        // Who asks twice does not want to wait for what the command still does.
        std::process::exit(i32::from(ExitCode::Interrupted as u8));
    });
    Ok(())
}

/// Says it whatever form answers have: who presses Ctrl-C reads it.
fn say(words: &str) {
    let mut stderr = io::stderr().lock();
    // A terminal has just shown ^C, or is in the midst of a line of progress.
    let begin = if stderr.is_terminal() { "\n" } else { "" };
    if !words.is_empty() {
        // What cannot be shown is no reason not to end.
        let _ = writeln!(stderr, "{begin}{words}");
    }
}
