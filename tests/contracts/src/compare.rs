//! Lists what a current outline lost or changed since a released one.

use std::{collections::BTreeSet, fmt};

use crate::outline::{Fact, Outline};

/// How the facts of one aspect may develop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// The fact stays. More may be added.
    Kept,
    /// The fact stays, and a released subject gains none.
    Exact,
    /// The fact may be dropped, and a released subject gains none.
    Restriction,
    /// A restriction whose number may fall.
    LowerBound,
    /// A restriction whose number may rise.
    UpperBound,
    /// Says only that the subject exists.
    Presence,
}

impl Rule {
    fn of(aspect: &str) -> Self {
        match aspect {
            "default" | "format" | "x-kubernetes-list-type" | "x-kubernetes-list-map-keys" => Self::Exact,
            "x-kubernetes-map-type" => Self::Exact,
            "requires" | "restricts" | "pattern" | "rule" => Self::Restriction,
            "minimum" | "minLength" | "minItems" | "minProperties" => Self::LowerBound,
            "maximum" | "maxLength" | "maxItems" | "maxProperties" => Self::UpperBound,
            "exists" => Self::Presence,
            _ => Self::Kept,
        }
    }

    /// Whether a current fact asks no more than the released values of its aspect did.
    fn allows(self, released: &BTreeSet<&str>, current: &str) -> bool {
        let number = |text: &str| text.parse::<f64>().ok();
        let mut bounds = released.iter().filter_map(|bound| number(bound).zip(number(current)));
        match self {
            Self::Kept | Self::Presence => true,
            Self::Exact | Self::Restriction => released.contains(current),
            Self::LowerBound => bounds.any(|(released, current)| current <= released),
            Self::UpperBound => bounds.any(|(released, current)| current >= released),
        }
    }
}

/// One way in which a released contract no longer holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Break {
    /// A field, flag, command or metric is gone.
    Removed(String),
    /// An aspect of a subject lost a value or gained a restriction.
    Changed {
        /// The field, flag, command or metric.
        subject: String,
        /// The aspect, such as `type` or `default`.
        aspect: String,
        /// The values that only the release has.
        lost: Vec<String>,
        /// The values that only the current build has.
        gained: Vec<String>,
    },
}

impl fmt::Display for Break {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed(subject) => write!(formatter, "{subject} | removed"),
            Self::Changed { subject, aspect, lost, gained } => {
                write!(formatter, "{subject} | {aspect} [{}] -> [{}]", lost.join(", "), gained.join(", "))
            }
        }
    }
}

/// Everything that a program written against `released` could notice in `current`.
#[must_use]
pub fn compare(released: &Outline, current: &Outline) -> Vec<Break> {
    let subjects: BTreeSet<&str> = released.facts().map(|fact| fact.subject.as_str()).collect();
    let mut breaks = Vec::new();
    for subject in subjects {
        let [before, now] = [released, current].map(|outline| outline.about(subject).collect::<Vec<_>>());
        if now.is_empty() {
            breaks.push(Break::Removed(subject.to_owned()));
            continue;
        }
        let aspects: BTreeSet<&str> = before.iter().chain(&now).map(|fact| fact.aspect.as_str()).collect();
        let change = |aspect| change(subject, aspect, &values(&before, aspect), &values(&now, aspect));
        breaks.extend(aspects.into_iter().filter_map(change));
    }
    breaks
}

fn values<'a>(facts: &[&'a Fact], aspect: &str) -> BTreeSet<&'a str> {
    facts.iter().filter(|fact| fact.aspect == aspect).map(|fact| fact.value.as_str()).collect()
}

fn change(subject: &str, aspect: &str, before: &BTreeSet<&str>, now: &BTreeSet<&str>) -> Option<Break> {
    let rule = Rule::of(aspect);
    let lost_a_promise = matches!(rule, Rule::Kept | Rule::Exact) && !before.is_subset(now);
    let asks_more = now.iter().any(|value| !rule.allows(before, value));
    (lost_a_promise || asks_more).then(|| Break::Changed {
        subject: subject.to_owned(),
        aspect: aspect.to_owned(),
        lost: before.difference(now).map(ToString::to_string).collect(),
        gained: now.difference(before).map(ToString::to_string).collect(),
    })
}

/// For the tests of extractors: the breaks that replacing `from` with `to` in `source` causes.
#[cfg(test)]
pub(crate) fn breaks_of_edit(extract: impl Fn(&str) -> Outline, source: &str, from: &str, to: &str) -> Vec<String> {
    assert!(source.contains(from), "{from:?} is not in the source");
    compare(&extract(source), &extract(&source.replacen(from, to, 1))).iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaks(released: &str, current: &str) -> Vec<String> {
        compare(&released.parse().unwrap(), &current.parse().unwrap()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_removed_subject_is_reported_once() {
        assert_eq!(breaks("a | type string\na | minLength 1", "a.b | type string"), ["a | removed"]);
    }

    #[test]
    fn a_changed_value_is_reported_with_both_values() {
        assert_eq!(breaks("get | exit 3", "get | exit 1"), ["get | exit [3] -> [1]"]);
    }

    #[test]
    fn new_subjects_and_new_values_pass() {
        assert!(breaks("a | value x", "a | value x\na | value y\nb | requires c\nb | default 1").is_empty());
    }

    #[test]
    fn a_restriction_may_go_but_not_come() {
        assert!(breaks("a | exists\na | requires b", "a | exists").is_empty());
        assert_eq!(breaks("a | exists", "a | exists\na | requires b"), ["a | requires [] -> [b]"]);
    }

    #[test]
    fn a_default_may_neither_go_nor_come() {
        assert_eq!(breaks("a | default 1", "a | exists"), ["a | default [1] -> []"]);
        assert_eq!(breaks("a | exists", "a | default 1"), ["a | default [] -> [1]"]);
    }

    #[test]
    fn bounds_may_only_widen() {
        let released = "a | minimum 2\na | maximum 10";
        assert!(breaks(released, "a | minimum 2.0\na | maximum 10").is_empty());
        assert!(breaks(released, "a | minimum -1\na | maximum 100").is_empty());
        assert!(breaks(released, "a | exists").is_empty());
        assert_eq!(
            breaks(released, "a | minimum 3\na | maximum 9\na | maxLength 5"),
            ["a | maxLength [] -> [5]", "a | maximum [10] -> [9]", "a | minimum [2] -> [3]"]
        );
    }
}
