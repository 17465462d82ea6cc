//! The results of an import from a Redis server or an RDB file. It names everything that was not kept.

use std::{cell::Cell, fmt::Display, time::Instant};

use indicatif::ProgressBar;
use serde::Serialize;
use thermocline_client::DisplayKey;
use thermocline_structures::keys::{DATABASES, MAX_NAME_BYTES};

use super::Ended;
use crate::{
    CommandError, ExitCode,
    interrupt::Interrupt,
    output::{Printer, printable, record_count},
};

pub(super) const RERUN: &str = "run the same command again to copy every key";

#[derive(Debug, Serialize)]
struct Imported {
    records: u64,
    skipped: u64,
    /// Keys among `records` that lost something.
    altered: u64,
    seconds: f64,
}

pub(super) struct Tally<'a> {
    printer: &'a Printer,
    pub bar: ProgressBar,
    start: Instant,
    records: Cell<u64>,
    skipped: Cell<u64>,
    altered: Cell<u64>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(printer: &'a Printer, bar: ProgressBar) -> Self {
        Self { printer, bar, start: Instant::now(), records: 0.into(), skipped: 0.into(), altered: 0.into() }
    }

    pub(super) fn copied(&self, keys: u64) {
        self.records.update(|records| records + keys);
    }

    pub(super) fn skip(&self, subject: impl Display, reason: impl Display) {
        self.skipped.update(|skipped| skipped + 1);
        self.warn(&format!("skipped {subject}: {reason}"));
    }

    pub(super) fn skip_library(&self, source: &[u8], reason: impl Display) {
        let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
        self.skip(format_args!("the function library {}", DisplayKey(first_line)), reason);
    }

    pub(super) fn drop_field_ttls(&self, key: &str, fields: u64) {
        self.altered.update(|altered| altered + 1);
        self.warn(&format!("{key} loses the TTL of {fields} of its fields, which now never expire"));
    }

    pub(super) fn warn(&self, warning: &str) {
        self.bar.suspend(|| self.printer.warn(&format!("warning: {}", printable(warning))));
    }

    /// The error of an import that stopped early.
    pub(super) fn failure(&self, cause: impl Display, advice: &str) -> CommandError {
        self.bar.finish_and_clear();
        let records = record_count(self.records.get());
        CommandError::Fleet {
            attempted: "the import".to_owned(),
            detail: format!("{cause}; it copied {records}, and some collections may be incomplete; {advice}"),
            code: ExitCode::Partial,
        }
    }

    pub(super) fn report(&self, interrupt: &Interrupt) -> Ended {
        self.bar.finish_and_clear();
        let (records, skipped, altered) = (self.records.get(), self.skipped.get(), self.altered.get());
        let seconds = self.start.elapsed().as_secs_f64();
        self.printer.print(&Imported { records, skipped, altered, seconds }, |_| {
            let altered = if altered > 0 { format!(", {altered} altered") } else { String::new() };
            format!("{} imported in {seconds:.1} s, {skipped} skipped{altered}", record_count(records))
        })?;
        if interrupt.asked() {
            self.printer.warn(&format!("interrupted; {RERUN}"));
            return Ok(ExitCode::Interrupted);
        }
        Ok(if skipped + altered > 0 { ExitCode::Partial } else { ExitCode::Success })
    }
}

/// A key of the source in a message.
pub(super) fn key_label(database: u64, name: &[u8]) -> String {
    match database {
        0 => DisplayKey(name).to_string(),
        _ => format!("{} of database {database}", DisplayKey(name)),
    }
}

/// The cluster's database of that number, or the reason to skip its keys.
pub(super) fn checked_database(database: u64) -> Result<u8, &'static str> {
    u8::try_from(database).ok().filter(|database| *database < DATABASES).ok_or("only the databases 0 to 15 exist")
}

/// A key's name in the cluster, or the reason to skip it.
pub(super) fn prefixed_name(prefix: &[u8], name: &[u8]) -> Result<Vec<u8>, &'static str> {
    Some([prefix, name].concat()).filter(|name| name.len() <= MAX_NAME_BYTES).ok_or("its name exceeds 64 KiB")
}
