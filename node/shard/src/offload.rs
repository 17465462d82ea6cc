//! Keeps long synchronous work off the async runtime's worker threads.
//!
//! A node has one worker per CPU. Copying an entry of 64 MiB can take longer than an election timeout on a busy host, and no
//! heartbeat of any shard is sent or answered while all workers copy.

use std::sync::OnceLock;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Entries of at least this many bytes are *large*. A batch of ordinary writes stays near 1 MiB.
pub const LARGE_BYTES: usize = 2 << 20;

static ON_HAND_OFF: OnceLock<fn()> = OnceLock::new();

/// Has [`blocking`] call `hook` on its thread, which may not be a worker afterwards. Only the first call counts.
#[doc(hidden)]
pub fn on_hand_off(hook: fn()) {
    ON_HAND_OFF.get_or_init(|| hook);
}

/// Runs `work` after handing the current worker's other tasks to another thread. Only the calling task waits for it.
///
/// A single-threaded runtime, as in simulations, runs `work` in place.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => {
            if let Some(hook) = ON_HAND_OFF.get() {
                hook();
            }
            tokio::task::block_in_place(work)
        }
        _ => work(),
    }
}

/// Runs `work`, which copies `bytes` bytes, through [`blocking`] if that is [large](LARGE_BYTES), and in place otherwise.
pub fn if_large<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes >= LARGE_BYTES { blocking(work) } else { work() }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_only_worker_handles_a_large_entry() {
        let copying = tokio::spawn(async {
            let (heartbeat, received) = mpsc::channel();
            tokio::spawn(async move { heartbeat.send(()) });
            if_large(LARGE_BYTES, || received.recv_timeout(Duration::from_secs(60)))
        });
        assert_eq!(copying.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_single_threaded_runtime_runs_the_work_in_place() {
        assert_eq!(if_large(LARGE_BYTES, || std::thread::current().id()), std::thread::current().id());
    }
}
