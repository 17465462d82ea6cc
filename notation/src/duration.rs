//! Go durations: a sequence of decimal numbers with units, such as `1h30m`, `1.5h`, `500us` or `0`.

use std::time::Duration;

use crate::decimal::Decimal;

/// The longest Go duration, about 292 years.
pub const MAX_GO: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

/// A text that is malformed, negative or out of range as a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid duration")]
#[non_exhaustive]
pub struct DurationError;

/// Parses a non-negative duration as Go's `time.ParseDuration` and CEL's `duration()` do.
pub fn parse_go(text: &str) -> Result<Duration, DurationError> {
    let nanos = nanos(text.strip_prefix(['+', '-']).unwrap_or(text)).ok_or(DurationError)?;
    let duration = Duration::from_nanos(nanos);
    let is_negative = text.starts_with('-') && nanos > 0;
    if is_negative || duration > MAX_GO { Err(DurationError) } else { Ok(duration) }
}

/// Parses a Go duration, or one with days, spaces or long unit names, such as `7d` or `1h 30min`.
///
/// Flags and the node's configuration use this form. The CRDs cannot, because the API server evaluates their rules.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    parse_go(text).or_else(|error| parse_extended(text).ok_or(error))
}

fn parse_extended(text: &str) -> Option<Duration> {
    // humantime panics if the terms add up to exactly 2⁶⁴ seconds, so their sum is checked first.
    let (mut rest, mut sum) = (text, Duration::ZERO);
    while let Some(unit) = rest.find(char::is_alphabetic) {
        let end = rest[unit..].find(|c: char| !c.is_alphabetic()).map_or(rest.len(), |length| unit + length);
        sum = sum.checked_add(humantime::parse_duration(&rest[..end]).ok()?)?;
        rest = &rest[end..];
    }
    humantime::parse_duration(text).ok()
}

fn nanos(mut text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }
    let mut total = 0_u128;
    loop {
        let (number, rest) = Decimal::split(text)?;
        let (unit, rest) = rest.split_at(rest.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(rest.len()));
        total = total.checked_add(number.scale(0, unit_nanos(unit)?)?.floor)?;
        if rest.is_empty() {
            return u64::try_from(total).ok();
        }
        text = rest;
    }
}

fn unit_nanos(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        // The micro sign and the Greek letter mu.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_go_notation_has_its_go_value() {
        for (text, nanos) in [
            ("0", 0),
            ("-0", 0),
            ("0s", 0),
            ("+5s", 5_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("30m1h0s", 5_400_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("0.0001h", 360_000_000),
            (".5s1.ms", 501_000_000),
            ("500us", 500_000),
            ("1\u{b5}s1\u{3bc}s", 2_000),
            ("1.9ns", 1),
            ("2562047h47m16.854775807s", i64::MAX.unsigned_abs()),
        ] {
            assert_eq!(parse_go(text), Ok(Duration::from_nanos(nanos)), "{text}");
            assert_eq!(parse(text), parse_go(text), "{text}");
        }
    }

    #[test]
    fn days_and_spaces_are_extensions() {
        for (text, seconds) in [("7d", 604_800), ("1h 30m", 5400), ("2min", 120), ("2562048h", 9_223_372_800)] {
            assert_eq!((parse(text), parse_go(text)), (Ok(Duration::from_secs(seconds)), Err(DurationError)), "{text}");
        }
    }

    #[test]
    fn a_fraction_that_carries_past_the_longest_duration_is_refused() {
        assert_eq!(parse("18446744073709551615s 999999999ns"), Ok(Duration::MAX));
        for text in ["18446744073709551615s 1000ms", "0.5s18446744073709551615.5s"] {
            assert_eq!(parse(text), Err(DurationError), "{text}");
        }
    }

    #[test]
    fn malformed_and_negative_durations_are_refused() {
        for text in ["", "5", "00", "s", ".s", "-1s", "1h-5m", "1h30", "1e3s", "1.2.3s", "99999999999999999999999h"] {
            assert_eq!(parse(text), Err(DurationError), "{text:?}");
        }
    }
}
