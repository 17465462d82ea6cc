//! How short of CPU a node is. A single-threaded runtime reports no load, which keeps simulations deterministic.

use std::cell::Cell;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// A worker reads its scheduler statistics at most this often.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CpuLoad {
    /// The total time that the average runtime worker has spent running tasks.
    pub(super) busy: Duration,
    /// A worker's recent wait for a CPU, as a multiple of its run time. It shows that compactions or other processes saturate the CPUs
    /// while the workers seem idle. Zero where the kernel does not report it.
    pub(super) contention: f64,
}

impl CpuLoad {
    pub(super) fn measure() -> Self {
        let runtime = Handle::current();
        if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
            return Self::default();
        }
        let metrics = runtime.metrics();
        let total: Duration = (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
        Self { busy: total.div_f64(metrics.num_workers() as f64), contention: thread_contention() }
    }
}

/// A thread's total time on a CPU and in the run queue.
#[derive(Clone, Copy, Default)]
struct Schedstat {
    run_ns: u64,
    wait_ns: u64,
}

impl Schedstat {
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split_whitespace();
        Some(Self { run_ns: fields.next()?.parse().ok()?, wait_ns: fields.next()?.parse().ok()? })
    }

    fn contention_since(self, earlier: Self) -> f64 {
        self.wait_ns.saturating_sub(earlier.wait_ns) as f64 / self.run_ns.saturating_sub(earlier.run_ns).max(1) as f64
    }
}

fn thread_contention() -> f64 {
    thread_local! {
        static LAST: Cell<Option<(Instant, Schedstat, f64)>> = const { Cell::new(None) };
    }
    let earlier = match LAST.get() {
        Some((at, _, contention)) if at.elapsed() < SAMPLE_INTERVAL => return contention,
        last => last.map(|(_, earlier, _)| earlier),
    };
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let now = Schedstat::parse(&text).unwrap_or_default();
    let contention = now.contention_since(earlier.unwrap_or(now));
    LAST.set(Some((Instant::now(), now, contention)));
    contention
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contention_is_the_wait_per_run_time_between_two_samples() {
        let [earlier, later] = ["1000 9000 3\n", "3000 12000 7\n"].map(|text| Schedstat::parse(text).unwrap());
        assert!((later.contention_since(earlier) - 1.5).abs() < f64::EPSILON);
        assert!(later.contention_since(later) < f64::EPSILON);
        assert!(Schedstat::parse("").is_none());
    }
}
