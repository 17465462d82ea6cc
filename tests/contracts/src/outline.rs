//! The facts of a contract, and their text form: `SUBJECT | ASPECT VALUE`, one per line.

use std::{collections::BTreeSet, fmt, str::FromStr};

use anyhow::Context;

const SEPARATOR: &str = " | ";

/// One statement about a contract, such as `StorageTier.v1alpha1.spec.rank | minimum 0`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fact {
    /// The field, flag, command or metric.
    pub subject: String,
    /// One word. It selects the rule by which the fact is compared.
    pub aspect: String,
    /// Empty for an aspect that is only present or absent.
    pub value: String,
}

impl fmt::Display for Fact {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, aspect, value } = self;
        let gap = if value.is_empty() { "" } else { " " };
        write!(formatter, "{subject}{SEPARATOR}{aspect}{gap}{value}")
    }
}

/// The sorted facts of one contract.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outline(BTreeSet<Fact>);

impl Outline {
    pub(crate) fn add(&mut self, subject: &str, aspect: &str, value: impl fmt::Display) {
        self.0.insert(Fact { subject: subject.to_owned(), aspect: aspect.to_owned(), value: value.to_string() });
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn facts(&self) -> impl Iterator<Item = &Fact> {
        self.0.iter()
    }

    /// The facts about one subject.
    pub(crate) fn about<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = &'a Fact> {
        let first = Fact { subject: subject.to_owned(), aspect: String::new(), value: String::new() };
        self.0.range(first..).take_while(move |fact| fact.subject == subject)
    }

    pub(crate) fn filtered(&self, keep: impl Fn(&Fact) -> bool) -> Self {
        Self(self.facts().filter(|fact| keep(fact)).cloned().collect())
    }

    /// The facts that both outlines have.
    pub(crate) fn common(&self, other: &Self) -> Self {
        self.filtered(|fact| other.0.contains(fact))
    }
}

impl fmt::Display for Outline {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.facts().try_for_each(|fact| writeln!(formatter, "{fact}"))
    }
}

impl FromStr for Outline {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut outline = Self::default();
        for line in text.lines() {
            let (subject, rest) = line.split_once(SEPARATOR).with_context(|| format!("{line:?} is not a fact"))?;
            let (aspect, value) = rest.split_once(' ').unwrap_or((rest, ""));
            outline.add(subject, aspect, value);
        }
        Ok(outline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_survives_its_text_form() {
        let text = "a b | closed\na b | rule \"x | y\"\n";
        assert_eq!(text.parse::<Outline>().unwrap().to_string(), text);
    }

    #[test]
    fn a_line_that_is_no_fact_is_refused() {
        assert!("a type string".parse::<Outline>().is_err());
    }
}
