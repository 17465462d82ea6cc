//! Cron expressions, in UTC. Pure.

use std::str::FromStr;

use chrono::DateTime;
use croner::Cron;
use jiff::Timestamp;

use crate::error::{Error, Result};

/// Five cron fields, six with leading seconds, or a name such as `@daily`.
#[derive(Debug, Clone)]
pub struct Schedule(Cron);

impl FromStr for Schedule {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        text.parse().map(Self).map_err(|error| Error::Invalid(format!("{text:?} is not a cron expression: {error}")))
    }
}

impl Schedule {
    /// The first scheduled time after `time`; `None` if there is none, as for February 30.
    #[must_use]
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let next = self.0.find_next_occurrence(&DateTime::from_timestamp(time.as_second(), 0)?, false).ok()?;
        Timestamp::from_second(next.timestamp()).ok()
    }
}
