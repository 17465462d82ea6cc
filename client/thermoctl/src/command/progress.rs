//! Progress on a terminal; nothing where there is none.

use std::{fmt::Write, time::Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use thermocline_transfer::Observer;

use crate::output::{Printer, count, printable, record_count};

/// A bar over a known total, or a counter where the total is not known. Drawn on standard error.
pub(super) fn bar(printer: &Printer, total: Option<u64>, bytes: bool) -> ProgressBar {
    let target = if printer.draws_progress() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    ProgressBar::with_draw_target(total, target).with_style(style(total.is_some(), bytes))
}

fn style(has_total: bool, bytes: bool) -> ProgressStyle {
    let template = match (has_total, bytes) {
        (true, true) => "{bar:30} {percent:>3} %  {bytes}/{total_bytes}  {bytes_per_sec}  {eta} left  {msg}",
        (true, false) => "{bar:30} {percent:>3} %  {human_pos}/{human_len}  {rate}/s  {eta} left  {msg}",
        (false, true) => "{spinner} {bytes}  {bytes_per_sec}  {elapsed}  {msg}",
        (false, false) => "{spinner} {human_pos}  {rate}/s  {elapsed}  {msg}",
    };
    // The templates are constants; were one wrong, the default style is still progress.
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    // Its own key for it has four decimals.
    let rate =
        |state: &ProgressState, to: &mut dyn Write| write!(to, "{}", count(state.per_sec() as u64)).unwrap_or_default();
    style.with_key("rate", rate)
}

/// Shows the warnings and the progress of an import or export.
#[derive(Clone)]
pub(super) struct TransferBar {
    printer: Printer,
    pub bar: ProgressBar,
    total: Option<u64>,
    counts_bytes: bool,
}

impl TransferBar {
    pub(super) fn new(printer: Printer, total: Option<u64>, counts_bytes: bool) -> Self {
        Self { printer, bar: bar(&printer, total, counts_bytes), total, counts_bytes }
    }

    /// One that shows only what [`show_status`](Self::show_status) is given.
    pub(super) fn status_line(printer: Printer) -> Self {
        let progress = Self::new(printer, None, false);
        progress.bar.set_style(ProgressStyle::default_spinner());
        progress
    }

    /// Without a terminal, the status is printed only if it is `logged`.
    pub(super) fn show_status(&self, status: String, logged: bool) {
        if logged && !self.printer.draws_progress() {
            self.printer.warn(&status);
        }
        self.bar.set_message(status);
        self.bar.tick();
    }

    fn restart(&self, total: Option<u64>, bytes: bool) {
        match total {
            Some(total) => self.bar.set_length(total),
            None => self.bar.unset_length(),
        }
        self.bar.set_style(style(total.is_some(), bytes));
        self.bar.reset();
    }

    /// Runs `work` and clears the bar. Also returns the seconds that it took.
    pub(super) async fn time<T, E>(&self, work: impl Future<Output = Result<T, E>>) -> Result<(T, f64), E> {
        let (start, result) = (Instant::now(), work.await);
        self.bar.finish_and_clear();
        Ok((result?, start.elapsed().as_secs_f64()))
    }
}

impl Observer for TransferBar {
    fn warn(&self, warning: &str) {
        self.bar.suspend(|| self.printer.warn(&format!("warning: {}", printable(warning))));
    }

    fn written(&self, records: u64) {
        if self.counts_bytes { self.bar.set_message(record_count(records)) } else { self.bar.set_position(records) }
    }

    fn read(&self, bytes: u64) {
        self.bar.set_position(bytes);
    }

    fn merged(&self, done: u64, total: u64) {
        match done {
            _ if done == total => self.restart(self.total, self.counts_bytes),
            0 => self.restart(Some(total), false),
            _ => self.bar.set_position(done),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use indicatif::ProgressStyle;

    #[test]
    fn a_bar_counts_also_where_nothing_is_drawn() {
        assert!(ProgressStyle::with_template("{spinner} {human_pos}  {per_sec}  {elapsed}  {msg}").is_ok());
        let printer = crate::output::Printer { format: crate::output::Format::Table, styled: false };
        let bar = super::bar(&printer, Some(10), true);
        bar.inc(4);
        assert_eq!(bar.position(), 4);
    }
}
