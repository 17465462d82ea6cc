//! RocksDB's per-thread perf counters, which are on until a thread turns them off.

use std::cell::RefCell;

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

thread_local! {
    static CONTEXT: RefCell<PerfContext> = RefCell::new(PerfContext::default());
}

/// Stops the calling thread from counting every key comparison and block.
pub(crate) fn disable() {
    set_perf_stats(PerfStatsLevel::Disable);
}

/// Runs `call`, and returns how much it added to a counter.
pub(crate) fn measure<T>(metric: PerfMetric, call: impl FnOnce() -> T) -> (T, u64) {
    CONTEXT.with_borrow_mut(|context| {
        set_perf_stats(PerfStatsLevel::EnableCount);
        context.reset();
        let value = call();
        disable();
        (value, context.metric(metric))
    })
}
