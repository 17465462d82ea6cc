//! The demo's progress: one updating line on a terminal, and a log elsewhere.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    command::progress::bar,
    output::{Printer, count, printable},
};

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL_SECONDS: u64 = 5;

/// The steps of the demo, in order.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Import = 1,
    Rebalance,
    WarmUp,
    NodeLoss,
    Verify,
}

impl Step {
    fn label(self) -> String {
        let name = match self {
            Self::Import => "Importing",
            Self::Rebalance => "Rebalancing",
            Self::WarmUp => "Warming up",
            Self::NodeLoss => "Node loss",
            Self::Verify => "Verifying",
        };
        format!("[{}/{}] {name}", self as u8, Self::Verify as u8)
    }
}

/// Dropping it clears the line.
pub(super) struct Progress {
    printer: Printer,
    line: ProgressBar,
    /// The number of the last interval in which a status was logged.
    logged: AtomicU64,
}

impl Progress {
    pub(super) fn new(printer: Printer) -> Self {
        let line = bar(&printer, None, false);
        if let Ok(style) = ProgressStyle::with_template("{elapsed_precise} {prefix}  {wide_msg}") {
            line.set_style(style);
        }
        line.enable_steady_tick(REDRAW_INTERVAL);
        Self { printer, line, logged: AtomicU64::new(0) }
    }

    pub(super) fn start(&self, step: Step) {
        self.line.set_prefix(step.label());
        self.line.set_message("");
        self.log(&step.label());
    }

    /// Replaces the text of the line. The log gets one status in each interval.
    pub(super) fn status(&self, text: &str) {
        self.line.set_message(printable(text));
        let interval = self.line.elapsed().as_secs() / LOG_INTERVAL_SECONDS;
        if self.logged.swap(interval, Ordering::Relaxed) != interval {
            self.log(text);
        }
    }

    /// As [`Self::status`], but always logged.
    pub(super) fn event(&self, text: &str) {
        self.line.set_message(printable(text));
        self.log(text);
    }

    /// Logs a detail that has no room on the line.
    pub(super) fn log(&self, text: &str) {
        if self.line.is_hidden() {
            self.printer.remark(text);
        }
    }

    /// Runs `work`, and shows how many of `total` records it has `done`.
    pub(super) async fn count<T>(&self, done: &AtomicU64, total: usize, work: impl Future<Output = T>) -> T {
        tokio::pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(REDRAW_INTERVAL, &mut work).await {
                return result;
            }
            self.status(&format!("{} of {} records", count(done.load(Ordering::Relaxed)), count(total as u64)));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.line.finish_and_clear();
    }
}
