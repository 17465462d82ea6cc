//! Signals to a process, by its id.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// A bound for hangs. A thread stops only after its current disk I/O.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A signal that did not arrive.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// No process can have this id.
    #[error("{0} is no id of a process")]
    NoId(u32),
    /// The system refused.
    #[error("sending signal {signal} to process {id} failed")]
    Send {
        /// Its id.
        id: u32,
        /// The signal's number.
        signal: i32,
        /// Why.
        #[source]
        source: rustix::io::Errno,
    },
    /// A thread still runs long after SIGSTOP.
    #[error("process {0} did not stop")]
    NotStopped(u32),
}

/// Sends a signal. The caller vouches for the id: that of a child it has not waited for, so that nobody else can have it.
///
/// For SIGSTOP it waits until all threads have stopped. The kernel wakes one thread to stop the others, and until that one gets a
/// CPU, they still serve requests.
///
/// # Errors
/// That it did not arrive.
pub fn signal(id: u32, signal: Signal) -> Result<(), ProcessError> {
    let pid = i32::try_from(id).ok().filter(|id| *id > 1).and_then(Pid::from_raw).ok_or(ProcessError::NoId(id))?;
    kill_process(pid, signal).map_err(|source| ProcessError::Send { id, signal: signal.as_raw(), source })?;
    let sent = Instant::now();
    while signal == Signal::STOP && has_running_thread(id) {
        if sent.elapsed() > STOP_TIMEOUT {
            return Err(ProcessError::NotStopped(id));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Whether a thread has neither stopped nor exited.
fn has_running_thread(id: u32) -> bool {
    std::fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten().any(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['T', 't', 'Z', 'X']))
    })
}
