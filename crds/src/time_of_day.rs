//! Times of the day, to the minute: `22:00`.
//!
//! Contract: what the schema's pattern accepts, [`TimeOfDay`] parses. It says nothing of a time zone: whoever names one does.

use std::fmt;
use std::str::FromStr;

/// The pattern of a time of the day in the generated schema.
pub const PATTERN: &str = "^([01][0-9]|2[0-3]):[0-5][0-9]$";

/// What an accepted time of the day looks like, for error messages.
pub const ALLOWED: &str = "a time of day from 00:00 to 23:59, in quotes";

/// A minute of the day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeOfDay(u16);

/// A text that is not a time of the day.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a time of day: it must be {ALLOWED}")]
pub struct TimeOfDayError {
    text: String,
}

impl TimeOfDay {
    /// Minutes since midnight, less than a day has.
    #[must_use]
    pub const fn minutes(self) -> u16 {
        self.0
    }

    /// Two digits under a limit.
    fn part(digits: &str, limit: u16) -> Option<u16> {
        let plain = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<u16>().ok().filter(|number| plain && *number < limit)
    }
}

impl FromStr for TimeOfDay {
    type Err = TimeOfDayError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once(':').and_then(|(hour, minute)| {
            let (hour, minute) = (Self::part(hour, 24)?, Self::part(minute, 60)?);
            Some(Self(hour * 60 + minute))
        });
        parsed.ok_or_else(|| TimeOfDayError { text: text.to_owned() })
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:02}:{:02}", self.0 / 60, self.0 % 60)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_is_not_a_time_of_the_day_is_refused_with_what_is_allowed() {
        for text in ["", "24:00", "12:60", "7:00", "07:0", "0700", "07:00:00", "+7:00", " 7:00"] {
            let error = text.parse::<TimeOfDay>().unwrap_err().to_string();
            assert!(error.contains("23:59"), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn the_pattern_and_the_parser_agree(text in "[0-9+]{1,3}:?[0-9]{1,3}") {
            let pattern = regex::Regex::new(PATTERN).unwrap();
            prop_assert_eq!(pattern.is_match(&text), text.parse::<TimeOfDay>().is_ok(), "{}", text);
        }

        #[test]
        fn what_is_written_means_the_same_time(minutes in 0_u16..24 * 60) {
            let time = TimeOfDay(minutes);
            prop_assert_eq!(time.to_string().parse::<TimeOfDay>().unwrap(), time);
        }
    }
}
