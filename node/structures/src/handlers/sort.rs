//! `SORT`, without the patterns that name other keys: a program's keys must be known before it runs.

use bytes::Bytes;

use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Score, Window, bare};
use crate::command::MovableKeys::Found;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::number::parse_double;
use crate::transaction::Transaction;

const DIFFERENCES: &str =
    "`BY` with a `*` pattern and `GET` other than `#` are rejected. `ALPHA` compares bytes, whatever the locale.";
const PATTERNS: Error = Error::new("ERR SORT does not support BY and GET patterns that name other keys");

pub(super) const COMMANDS: &[Command] = &[
    adds("sort", -2, |tx, args| sort(tx, args, true)).movable(Found(destination)).differs(DIFFERENCES),
    read("sort_ro", -2, |tx, args| sort(tx, args, false)).differs(DIFFERENCES),
];

struct Options<'a> {
    window: Window,
    alpha: bool,
    unsorted: bool,
    /// The number of `GET #` options.
    gets: usize,
    destination: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>, may_store: bool) -> Result<Self> {
        let mut options = Self { window: Window::ALL, alpha: false, unsorted: false, gets: 0, destination: None };
        while args.more() {
            if args.flag("alpha") {
                options.alpha = true;
            } else if args.option("limit", 2) {
                options.window.skip = usize::try_from(args.integer()?).unwrap_or(0);
                options.window.take = usize::try_from(args.integer()?).unwrap_or(usize::MAX);
            } else if may_store && args.flag("store") {
                options.destination = Some(args.bytes()?);
            } else if args.flag("by") {
                ensure(!args.bytes()?.contains(&b'*'), PATTERNS)?;
                options.unsorted = true;
            } else if args.flag("get") {
                ensure(args.bytes()? == "#", PATTERNS)?;
                options.gets += 1;
            } else {
                options.window.reverse = args.choice(&[("asc", false), ("desc", true)])?;
            }
        }
        Ok(options)
    }
}

fn destination(words: &[Bytes]) -> &[Bytes] {
    let options = Options::parse(Args::new("sort", words.get(2..).unwrap_or_default()), true);
    options.ok().and_then(|options| options.destination).map_or(&[], std::slice::from_ref)
}

fn sort(tx: &mut Transaction<'_>, mut args: Args<'_>, may_store: bool) -> Result<Reply> {
    let (key, options) = (args.bytes()?, Options::parse(args, may_store)?);
    let source = Collection::open_any(tx, key, Type::List, &[Type::Set, Type::SortedSet])?;
    let mut elements = source.names(tx)?;
    match (options.unsorted, options.alpha) {
        (true, _) if source.of() != Type::Set => {}
        (false, false) => elements = sorted_numerically(elements)?,
        _ => elements.sort(),
    }
    let (elements, copies) = (options.window.apply(elements), options.gets.max(1));
    let bytes: usize = elements.iter().map(Bytes::len).sum();
    tx.hold(elements.len().saturating_mul(copies - 1), bytes.saturating_mul(copies - 1))?;
    tx.charge(elements.len().saturating_mul(copies), bytes.saturating_mul(copies))?;
    let result = elements.into_iter().flat_map(|element| std::iter::repeat_n(element, copies));
    match options.destination {
        Some(key) => Collection::store(tx, key, Type::List, result.map(bare).collect(), 0).map(Reply::count),
        None => Ok(Reply::bulks(result)),
    }
}

fn sorted_numerically(elements: Vec<Bytes>) -> Result<Vec<Bytes>> {
    const NOT_NUMERIC: Error = Error::new("ERR One or more scores can't be converted into double");
    let scored = elements.into_iter().map(|element| Some((Score::new(parse_double(&element)?), element)));
    let mut scored = scored.collect::<Option<Vec<_>>>().ok_or(NOT_NUMERIC)?;
    scored.sort();
    Ok(scored.into_iter().map(|(_, element)| element).collect())
}
