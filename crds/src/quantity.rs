//! Sizes in bytes, written as Kubernetes quantities: `1.5Gi`, `512Mi`, `64k`, `1e9`, `4096`.
//!
//! Contract: [`ByteSize`] parses everything that the schema's pattern accepts, up to `1Ei`, and the pattern accepts the
//! text that it writes. A fraction of a byte is rounded up. Zero is never a size.

use std::fmt;
use std::str::FromStr;

use serde::de::{Deserialize, Deserializer, Visitor};
use thermocline_notation::Quantity;

/// The pattern of a size in the generated schema: a positive quantity whose exponent has at most two digits.
pub const PATTERN: &str =
    r"^\+?(0*[1-9][0-9]*(\.[0-9]*)?|0*\.0*[1-9][0-9]*)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$";

/// What an accepted size looks like, for error messages.
pub const ALLOWED: &str = "a Kubernetes quantity of bytes over 0 and up to 1Ei, such as 512Mi, 1.5Gi, 2G or 1e9";

/// Sums of several sizes must fit in 64 bits.
const MAX_BYTES: u64 = 1 << 60;

/// The largest count that is written with a unit.
const LARGEST_COUNT: u64 = 999_999;

const UNITS: [(&str, u64); 8] = [
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
    ("T", 1_000_000_000_000),
    ("G", 1_000_000_000),
    ("M", 1_000_000),
    ("k", 1_000),
];

/// A number of bytes over zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(u64);

/// A text that is not a size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a size: it must be {ALLOWED}")]
pub struct ByteSizeError {
    text: String,
}

impl ByteSize {
    /// `None` for 0, and over `1Ei`.
    #[doc(hidden)]
    #[must_use]
    pub fn from_bytes(bytes: u64) -> Option<Self> {
        (1..=MAX_BYTES).contains(&bytes).then_some(Self(bytes))
    }

    /// The number of bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.0
    }
}

impl FromStr for ByteSize {
    type Err = ByteSizeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = text.parse().ok().and_then(Quantity::to_u64);
        bytes.and_then(Self::from_bytes).ok_or_else(|| ByteSizeError { text: text.to_owned() })
    }
}

impl fmt::Display for ByteSize {
    /// The first unit, binary ones first, that divides it and leaves at most six digits: exactly the same number.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (unit, factor) in &UNITS {
            if self.0.is_multiple_of(*factor) && self.0 / factor <= LARGEST_COUNT {
                return write!(formatter, "{}{unit}", self.0 / factor);
            }
        }
        write!(formatter, "{}", self.0)
    }
}

/// The text of a size field, which the API server stores as a string or an integer.
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor).map(Self)
    }
}

struct TextVisitor;

impl Visitor<'_> for TextVisitor {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a quantity or an integer")
    }

    fn visit_str<E>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_i64<E>(self, bytes: i64) -> Result<String, E> {
        Ok(bytes.to_string())
    }

    fn visit_u64<E>(self, bytes: u64) -> Result<String, E> {
        Ok(bytes.to_string())
    }

    fn visit_f64<E>(self, bytes: f64) -> Result<String, E> {
        Ok(bytes.to_string())
    }
}

/// Deserializes a size field.
pub(crate) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Text::deserialize(deserializer).map(|text| text.0)
}

/// Deserializes an optional size field.
pub(crate) fn optional_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<Text>::deserialize(deserializer)?.map(|text| text.0))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    static REGEX: std::sync::LazyLock<regex::Regex> = std::sync::LazyLock::new(|| regex::Regex::new(PATTERN).unwrap());

    #[test]
    fn units_mean_what_kubernetes_means_by_them() {
        for (text, bytes) in [
            ("1", 1),
            ("64k", 64_000),
            ("1Ki", 1024),
            ("512Mi", 512 << 20),
            ("1G", 1_000_000_000),
            ("2Ti", 2 << 40),
            ("1.5Gi", 3 << 29),
            ("1e3", 1000),
            ("1500m", 2),
        ] {
            assert_eq!(text.parse::<ByteSize>().unwrap().bytes(), bytes, "{text}");
        }
    }

    #[test]
    fn what_is_not_a_size_is_refused_with_what_is_allowed() {
        for text in ["", "0", "0Mi", "-1", "0.0Gi", "1 Gi", "Gi", "1gi", "1GB", "1.1Ei", "1e99"] {
            let error = text.parse::<ByteSize>().unwrap_err().to_string();
            assert!(error.contains("Kubernetes quantity"), "{text}: {error}");
        }
    }

    #[test]
    fn the_largest_accepted_text_of_every_unit_fits() {
        for (unit, _) in UNITS {
            assert!(format!("999999{unit}").parse::<ByteSize>().is_ok(), "{unit}");
        }
    }

    proptest! {
        #[test]
        fn the_pattern_and_the_parser_agree(text in r"[-+]?[0-2]{0,3}\.?[0-2]{0,2}([KMGT]i|[numkMGTKi]|[eE][-+]?[0-9]?[kx]|e[-+]?[0-9])?") {
            prop_assert_eq!(REGEX.is_match(&text), text.parse::<ByteSize>().is_ok());
        }

        #[test]
        fn what_is_written_means_the_same_number(text in "[1-9][0-9]{0,5}(Ki|Mi|Gi|Ti|k|M|G|T)|[1-9][0-9]{0,14}") {
            let size: ByteSize = text.parse().unwrap();
            prop_assert_eq!(size.to_string().parse::<ByteSize>().unwrap(), size);
        }
    }
}
