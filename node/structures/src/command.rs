//! The description of a command: arity, keys, flags and handler.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::args::Args;
use crate::error::{Error, Result};
use crate::handlers::{GROUPS, V2_GROUPS, sort_destination};
use crate::transaction::Transaction;
use crate::{Reply, parse_integer};

type Handler = fn(&mut Transaction<'_>, Args<'_>) -> Result<Reply>;

/// Keys whose positions depend on other arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MovableKeys {
    /// The argument at this position counts the keys that follow it.
    CountedAt(usize),
    /// The argument of `SORT`'s `STORE` option.
    SortDestination,
}

/// What a command does to the space in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Reads,
    Frees,
    Adds,
}

/// A command that programs can run. Positions count from the command's name, as in `COMMAND INFO`.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of arguments including the name; `-n` means at least `n`.
    pub arity: i32,
    /// The position of the first key; 0 if no key has a fixed position.
    pub first_key: i32,
    /// The position of the last key; -1 is the last argument.
    pub last_key: i32,
    /// The distance between keys.
    pub key_step: i32,
    /// The group in `COMMAND DOCS`: `string`, `generic`, `hash`, `set`, `sorted-set` or `list`.
    pub group: &'static str,
    /// Differences from Redis, in Markdown; empty if there are none.
    pub differences: &'static str,
    effect: Effect,
    movable: Option<MovableKeys>,
    pub(crate) handler: Handler,
}

/// A read-only command whose first argument is its key.
pub(crate) const fn read(name: &'static str, arity: i32, handler: Handler) -> Command {
    Command {
        name,
        arity,
        first_key: 1,
        last_key: 1,
        key_step: 1,
        group: "",
        differences: "",
        effect: Effect::Reads,
        movable: None,
        handler,
    }
}

/// A write command that can add data, so full tiers refuse it. Its first argument is its key.
pub(crate) const fn adds(name: &'static str, arity: i32, handler: Handler) -> Command {
    Command { effect: Effect::Adds, ..read(name, arity, handler) }
}

/// A write command that only removes data, moves one member or changes an expiry, so it runs while the tiers are full. Its first
/// argument is its key.
pub(crate) const fn frees(name: &'static str, arity: i32, handler: Handler) -> Command {
    Command { effect: Effect::Frees, ..read(name, arity, handler) }
}

impl Command {
    pub(crate) const fn keys_to(self, last_key: i32) -> Self {
        Self { last_key, ..self }
    }

    pub(crate) const fn key_value_pairs(self) -> Self {
        Self { last_key: -1, key_step: 2, ..self }
    }

    pub(crate) const fn movable(self, keys: MovableKeys) -> Self {
        let fixed = if matches!(keys, MovableKeys::CountedAt(1)) { 0 } else { 1 };
        Self { movable: Some(keys), first_key: fixed, last_key: fixed, key_step: fixed, ..self }
    }

    pub(crate) const fn differs(self, differences: &'static str) -> Self {
        Self { differences, ..self }
    }

    /// The flags for `COMMAND INFO`.
    pub fn flags(&self) -> &'static [&'static str] {
        match (self.is_read_only(), self.movable) {
            (true, None) => &["readonly"],
            (true, Some(_)) => &["readonly", "movablekeys"],
            (false, None) => &["write"],
            (false, Some(_)) => &["write", "movablekeys"],
        }
    }

    /// Whether the command never changes a record.
    pub fn is_read_only(&self) -> bool {
        self.effect == Effect::Reads
    }

    /// Whether the command can add data. Full tiers refuse only these commands.
    pub fn adds_data(&self) -> bool {
        self.effect == Effect::Adds
    }

    /// Whether `count` arguments, including the name, satisfy the arity.
    pub fn accepts(&self, count: usize) -> bool {
        let required = self.arity.unsigned_abs() as usize;
        count == required || (self.arity < 0 && count > required)
    }

    /// The reply to a wrong number of arguments.
    pub fn arity_error(&self) -> Reply {
        Error::arity(self.name).into()
    }

    /// Every key that the command can touch. `args` starts with the name.
    pub fn keys(&self, args: &[Bytes]) -> Vec<Bytes> {
        self.key_args(args).cloned().collect()
    }

    pub(crate) fn key_args<'a>(&self, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let span = usize::try_from(self.last_key).unwrap_or(usize::MAX);
        let fixed = args.iter().skip(1).take(span).step_by(self.key_step.max(1) as usize);
        let movable = self.movable.and_then(|keys| match keys {
            MovableKeys::CountedAt(at) => {
                args.get(at + 1..)?.get(..usize::try_from(parse_integer(args.get(at)?)?).ok()?)
            }
            MovableKeys::SortDestination => sort_destination(args.get(2..)?).map(std::slice::from_ref),
        });
        fixed.chain(movable.unwrap_or_default())
    }
}

static BY_NAME: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for (group, commands) in GROUPS.iter().chain(V2_GROUPS) {
        all.extend(commands.iter().map(|command| Command { group, ..*command }));
    }
    all.sort_by_key(|command| command.name);
    all
});

/// All commands, sorted by name.
pub fn commands() -> impl Iterator<Item = &'static Command> {
    BY_NAME.iter()
}

/// Finds a command by its name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static Command> {
    let at = BY_NAME.binary_search_by(|command| command.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase)));
    BY_NAME.get(at.ok()?)
}
