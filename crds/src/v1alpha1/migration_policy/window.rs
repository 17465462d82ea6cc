//! Times of the day at which moves that can wait may begin.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::time_of_day::{PATTERN, TimeOfDay};
use crate::v1alpha1::{FieldError, field};

/// A day of the week.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Day {
    /// The first.
    Monday,
    /// The second.
    Tuesday,
    /// The third.
    Wednesday,
    /// The fourth.
    Thursday,
    /// The fifth.
    Friday,
    /// The sixth.
    Saturday,
    /// The last.
    Sunday,
}

/// A recurring maintenance window, in UTC.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// Days of the week on which the window opens, such as `Monday`. If empty, it opens every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "days")]
    pub days: Vec<Day>,
    /// Start time of the window, such as `"22:00"`.
    #[schemars(schema_with = "time_of_day")]
    pub from: String,
    /// End time of the window, such as `"06:00"`. If it is not later than `from`, the window ends on the next day.
    #[schemars(schema_with = "time_of_day")]
    pub to: String,
}

/// Each day at most once.
fn days(generator: &mut SchemaGenerator) -> Schema {
    let items = generator.subschema_for::<Day>();
    json_schema!({"type": "array", "items": items, "x-kubernetes-list-type": "set"})
}

fn time_of_day(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "pattern": PATTERN})
}

/// A [`Window`] that can be followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedWindow {
    /// The days it begins on; every day if empty.
    pub days: Vec<Day>,
    /// When it begins.
    pub from: TimeOfDay,
    /// When it ends.
    pub to: TimeOfDay,
}

impl ValidatedWindow {
    /// How long it lasts, in minutes: over midnight where its end is not after its beginning, and at most a day.
    #[must_use]
    pub const fn minutes(&self) -> u16 {
        const DAY: u16 = 24 * 60;
        match (self.to.minutes() + DAY - self.from.minutes()) % DAY {
            0 => DAY,
            minutes => minutes,
        }
    }
}

impl TryFrom<(usize, &Window)> for ValidatedWindow {
    type Error = FieldError;

    fn try_from((index, window): (usize, &Window)) -> Result<Self, FieldError> {
        let path = format!("spec.windows[{index}]");
        Ok(Self {
            days: window.days.clone(),
            from: field(&format!("{path}.from"), &window.from)?,
            to: field(&format!("{path}.to"), &window.to)?,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_window_that_ends_no_later_than_it_begins_ends_on_the_next_day() {
        let lasts = |from: &str, to: &str| {
            ValidatedWindow { days: Vec::new(), from: from.parse().unwrap(), to: to.parse().unwrap() }.minutes()
        };
        assert_eq!(lasts("08:00", "09:30"), 90);
        assert_eq!(lasts("22:00", "06:00"), 8 * 60);
        assert_eq!(lasts("22:00", "00:00"), 2 * 60);
        assert_eq!(lasts("07:00", "07:00"), 24 * 60);
    }
}
