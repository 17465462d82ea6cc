//! `SORT`. Patterns that name other keys make its program dynamic.

use bytes::Bytes;

use super::strings::value_if_string;
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Score, Window, bare};
use crate::command::MovableKeys::Found;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::number::parse_double;
use crate::transaction::Transaction;

const DIFFERENCES: &str = "`ALPHA` compares bytes, whatever the locale.";
const PATTERNS: Error = Error::new("ERR SORT does not support BY and GET patterns that name other keys");

pub(super) const COMMANDS: &[Command] = &[
    adds("sort", -2, |tx, args| sort(tx, args, true))
        .movable(Found(destination))
        .dynamic_if(has_patterns)
        .differs(DIFFERENCES),
    read("sort_ro", -2, |tx, args| sort(tx, args, false)).dynamic_if(has_patterns).differs(DIFFERENCES),
];

struct Options<'a> {
    window: Window,
    alpha: bool,
    unsorted: bool,
    /// The pattern of the weights.
    by: Option<&'a Bytes>,
    gets: Vec<&'a Bytes>,
    destination: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>, may_store: bool) -> Result<Self> {
        let mut options =
            Self { window: Window::ALL, alpha: false, unsorted: false, by: None, gets: Vec::new(), destination: None };
        while args.more() {
            if args.flag("alpha") {
                options.alpha = true;
            } else if args.option("limit", 2) {
                options.window.skip = usize::try_from(args.integer()?).unwrap_or(0);
                options.window.take = usize::try_from(args.integer()?).unwrap_or(usize::MAX);
            } else if may_store && args.flag("store") {
                options.destination = Some(args.bytes()?);
            } else if args.flag("by") {
                match args.bytes()? {
                    pattern if pattern.contains(&b'*') => options.by = Some(pattern),
                    _ => options.unsorted = true,
                }
            } else if args.flag("get") {
                options.gets.push(args.bytes()?);
            } else {
                options.window.reverse = args.choice(&[("asc", false), ("desc", true)])?;
            }
        }
        Ok(options)
    }

    fn of_words(words: &'a [Bytes]) -> Option<Self> {
        Self::parse(Args::new("sort", words.get(2..)?), true).ok()
    }

    fn has_patterns(&self) -> bool {
        self.by.is_some() || self.gets.iter().any(|pattern| *pattern != "#")
    }
}

fn destination(words: &[Bytes]) -> &[Bytes] {
    Options::of_words(words).and_then(|options| options.destination).map_or(&[], std::slice::from_ref)
}

fn has_patterns(words: &[Bytes]) -> bool {
    Options::of_words(words).is_some_and(|options| options.has_patterns())
}

fn sort(tx: &mut Transaction<'_>, mut args: Args<'_>, may_store: bool) -> Result<Reply> {
    let (key, options) = (args.bytes()?, Options::parse(args, may_store)?);
    ensure(tx.context.is_dynamic || !options.has_patterns(), PATTERNS)?;
    let source = Collection::open_any(tx, key, Type::List, &[Type::Set, Type::SortedSet])?;
    let mut elements = source.names(tx)?;
    let empty_is_zero = tx.is_v2();
    let mut weight = |element: &Bytes| look_up(tx, options.by.map_or(b"#", |pattern| pattern), element);
    match (options.unsorted, options.alpha) {
        (true, _) if source.of() == Type::Set => elements.sort(),
        (true, _) => {}
        (false, true) => elements = sorted_by(elements, weight)?,
        (false, false) => {
            elements = sorted_by(elements, |element| Ok((score(weight(element)?, empty_is_zero)?, element.clone())))?;
        }
    }
    let values = project(tx, options.window.apply(elements), &options.gets)?.into_iter();
    let Some(key) = options.destination else { return Ok(Reply::Array(values.map(Reply::optional).collect())) };
    let items = values.map(|value| bare(value.unwrap_or_default())).collect();
    Collection::store(tx, key, Type::List, items, 0).map(Reply::count)
}

fn sorted_by<K: Ord>(elements: Vec<Bytes>, mut key: impl FnMut(&Bytes) -> Result<K>) -> Result<Vec<Bytes>> {
    let mut keyed = elements.into_iter().map(|element| Ok((key(&element)?, element))).collect::<Result<Vec<_>>>()?;
    keyed.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(keyed.into_iter().map(|(_, element)| element).collect())
}

fn score(weight: Option<Bytes>, empty_is_zero: bool) -> Result<Score> {
    const NOT_NUMERIC: Error = Error::new("ERR One or more scores can't be converted into double");
    let weight = weight.filter(|weight| !(empty_is_zero && weight.is_empty()));
    weight.map_or(Some(0.0), |weight| parse_double(&weight)).map(Score::new).ok_or(NOT_NUMERIC)
}

/// The values of the `GET` patterns for each element, or the elements themselves if there are no patterns.
fn project(tx: &mut Transaction<'_>, elements: Vec<Bytes>, patterns: &[&Bytes]) -> Result<Vec<Option<Bytes>>> {
    let (bytes, copies) = (elements.iter().map(Bytes::len).sum::<usize>(), patterns.len().max(1));
    tx.hold(elements.len().saturating_mul(copies - 1), bytes.saturating_mul(copies - 1))?;
    tx.charge(elements.len().saturating_mul(copies), bytes.saturating_mul(copies))?;
    if patterns.is_empty() {
        return Ok(elements.into_iter().map(Some).collect());
    }
    let cells = elements.iter().flat_map(|element| patterns.iter().map(move |pattern| (pattern, element)));
    cells.map(|(pattern, element)| look_up(tx, pattern, element)).collect()
}

/// The element for `#`. Otherwise the element replaces the first `*`, which names a string or, with `->`, a hash's field.
fn look_up(tx: &mut Transaction<'_>, pattern: &[u8], element: &Bytes) -> Result<Option<Bytes>> {
    if pattern == b"#" {
        return Ok(Some(element.clone()));
    }
    tx.charge(0, pattern.len())?;
    let Some((prefix, rest)) = split_once(pattern, b"*") else { return Ok(None) };
    let (suffix, field) = split_once(rest, b"->").filter(|(_, field)| !field.is_empty()).unzip();
    let name = Bytes::from([prefix, element, suffix.unwrap_or(rest)].concat());
    tx.context.options.authorize(&name, false)?;
    let Some(field) = field else {
        return value_if_string(tx, &name);
    };
    let value = tx.transient(|tx| match Collection::open(tx, &name, Type::Hash) {
        Err(error) if error == Error::WRONG_TYPE => Ok(None),
        hash => hash?.get(tx, &Bytes::copy_from_slice(field)),
    })?;
    tx.hold(0, value.as_ref().map_or(0, Bytes::len))?;
    // A slice would keep the whole hash in memory.
    Ok(value.as_deref().map(Bytes::copy_from_slice))
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len()).position(|window| window == separator)?;
    text.get(..at).zip(text.get(at + separator.len()..))
}
