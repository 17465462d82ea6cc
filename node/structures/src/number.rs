//! Numbers as Redis parses and prints them.

use std::ops::Range;

/// Parses a canonical decimal integer: no plus sign, spaces or leading zeros.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        _ if text.len() > 20 => None,
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

/// Parses a double or an infinity. Rejects NaN, and numbers that overflow or underflow.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    let value: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let mut significand = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let out_of_range = (value.is_infinite() || value == 0.0) && significand.any(|byte| matches!(byte, b'1'..=b'9'));
    (!value.is_nan() && !out_of_range).then_some(value)
}

/// Parses the bound of a score range, where Redis allows overflow and takes the empty string as 0.
pub(crate) fn parse_bound(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    str::from_utf8(text).ok()?.parse().ok().filter(|value: &f64| !value.is_nan())
}

/// The shortest text that parses back to `value`, in scientific notation where Valkey uses it.
pub(crate) fn format_double(value: f64) -> String {
    if value == 0.0 || !value.is_finite() {
        return value.to_string().to_lowercase();
    }
    if value.fract() == 0.0 && value.abs() <= (1u64 << 62) as f64 {
        return (value as i64).to_string();
    }
    let scientific = format!("{value:e}");
    let Some((significand, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let last_digit_exponent = exponent + 1 - significand.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-6..8).contains(&last_digit_exponent) || exponent.abs() < 4 {
        value.to_string()
    } else {
        format!("{significand}e{exponent:+}")
    }
}

const DECIMAL_PLACES: u32 = 17;

/// The sum for `INCRBYFLOAT`; `None` unless it is finite.
///
/// Redis adds in `long double`, whose width depends on the CPU, and prints 17 decimal places. Decimal arithmetic gives
/// all replicas the same result, and 0.1 + 0.2 is 0.3 as in Redis. Numbers beyond 10^21 are added as doubles.
pub(crate) fn add_decimals(a: &[u8], b: &[u8]) -> Option<String> {
    let Some(sum) = fixed_point(a).zip(fixed_point(b)).and_then(|(a, b)| a.checked_add(b)) else {
        let sum = parse_double(a)? + parse_double(b)?;
        return sum.is_finite().then(|| sum.to_string());
    };
    let (sign, magnitude, one) = (if sum < 0 { "-" } else { "" }, sum.unsigned_abs(), 10u128.pow(DECIMAL_PLACES));
    let text = format!("{sign}{}.{:0places$}", magnitude / one, magnitude % one, places = DECIMAL_PLACES as usize);
    Some(text.trim_end_matches('0').trim_end_matches('.').to_owned())
}

/// A decimal number times 10^17, rounded.
fn fixed_point(text: &[u8]) -> Option<i128> {
    let text = str::from_utf8(text).ok()?;
    let (significand, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = significand.split_once('.').unwrap_or((significand, ""));
    let digits: i128 = [whole, fraction].concat().parse().ok()?;
    let shift = i64::from(exponent.parse::<i32>().ok()?) + i64::from(DECIMAL_PLACES) - fraction.len() as i64;
    match 10i128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?) {
        scale if shift >= 0 => digits.checked_mul(scale?),
        Some(scale) => Some(digits.checked_add(digits.signum() * (scale / 2))? / scale),
        None => Some(0),
    }
}

/// Resolves inclusive indexes, where negative ones count from the end, to a range within `0..len`.
pub(crate) fn index_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = len as i64;
    let resolve = |index: i64| if index < 0 { index + len } else { index };
    let start = resolve(start).clamp(0, len);
    start as usize..resolve(stop).saturating_add(1).clamp(start, len) as usize
}
