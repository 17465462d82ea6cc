//! Numbers as text.

/// A number as the argument of a command: the shortest text that reads back the same, in Redis's notation.
pub(crate) fn argument(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() <= (i64::MAX / 2) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = split(&scientific) else { return scientific.to_ascii_lowercase() };
    let decimals = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32 - 1 - exponent;
    if (-7..7).contains(&decimals) || exponent.abs() < 4 {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

/// C's `%.{precision}g`, for a precision of at least 1.
pub(crate) fn general(number: f64, precision: usize) -> String {
    let scientific = format!("{number:.*e}", precision - 1);
    let Some((mantissa, exponent)) = split(&scientific) else { return scientific.to_ascii_lowercase() };
    match usize::try_from(precision as i32 - 1 - exponent) {
        Ok(decimals) if exponent >= -4 => trim_zeros(&format!("{number:.decimals$}")).to_owned(),
        _ => format!("{}e{exponent:+03}", trim_zeros(mantissa)),
    }
}

/// The mantissa and the exponent. Infinities and NaN have none.
fn split(scientific: &str) -> Option<(&str, i32)> {
    let (mantissa, exponent) = scientific.split_once('e')?;
    Some((mantissa, exponent.parse().ok()?))
}

fn trim_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}
