//! The description of a command: arity, keys, flags and handler.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::args::Args;
use crate::error::{Error, Result};
use crate::handlers::{GROUPS, V2_GROUPS, V3_GROUPS};
use crate::subcommands::{self, Subcommand};
use crate::transaction::Transaction;
use crate::{Reply, parse_integer};

type Handler = fn(&mut Transaction<'_>, Args<'_>) -> Result<Reply>;

/// Keys whose positions depend on other arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MovableKeys {
    /// The argument at this position counts the keys that follow it.
    CountedAt(usize),
    /// This function finds them among all words, the command's name included.
    Found(fn(&[Bytes]) -> &[Bytes]),
}

/// Finds a key in another database than the selected one, among all words.
type ForeignKey = fn(&[Bytes]) -> Option<(u8, &Bytes)>;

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
    /// The group in `COMMAND DOCS`, such as `string` or `sorted-set`.
    pub group: &'static str,
    /// Differences from Redis, in Markdown; empty if there are none.
    pub differences: &'static str,
    effect: Effect,
    movable: Option<MovableKeys>,
    foreign_key: ForeignKey,
    is_dynamic: fn(&[Bytes]) -> bool,
    subcommands: &'static [Subcommand],
    /// The first program version that has the command.
    version: u8,
    may_block: bool,
    pub(crate) is_internal: bool,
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
        foreign_key: |_| None,
        is_dynamic: |_| false,
        subcommands: &[],
        version: 1,
        may_block: false,
        is_internal: false,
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

    /// Sets the fixed positions, so it must follow [`movable`](Self::movable). `(0, 0)` means none.
    pub(crate) const fn keys_at(self, first_key: i32, last_key: i32) -> Self {
        Self { first_key, last_key, key_step: first_key.signum(), ..self }
    }

    /// The key follows the subcommand's name.
    pub(crate) const fn subcommands(self, subcommands: &'static [Subcommand]) -> Self {
        Self { subcommands, ..self.keys_at(2, 2) }
    }

    pub(crate) const fn across_databases(self, foreign_key: ForeignKey) -> Self {
        Self { foreign_key, ..self }
    }

    pub(crate) const fn dynamic_if(self, is_dynamic: fn(&[Bytes]) -> bool) -> Self {
        Self { is_dynamic, ..self }
    }

    pub(crate) const fn blocking(self) -> Self {
        Self { may_block: true, ..self }
    }

    /// Hides the command from clients and scripts: [`lookup`] finds it, but [`commands`] omits it.
    pub(crate) const fn internal(self) -> Self {
        Self { is_internal: true, ..self }
    }

    pub(crate) const fn differs(self, differences: &'static str) -> Self {
        Self { differences, ..self }
    }

    /// The flags for `COMMAND INFO`.
    pub fn flags(&self) -> &'static [&'static str] {
        match (self.is_read_only(), self.movable) {
            (true, Some(_)) if self.may_block => &["readonly", "blocking", "movablekeys"],
            (false, Some(_)) if self.may_block => &["write", "blocking", "movablekeys"],
            (false, None) if self.may_block => &["write", "blocking"],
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

    /// Whether builds that know only program version 1 lack the command.
    #[doc(hidden)]
    pub fn needs_v2(&self) -> bool {
        self.version >= 2
    }

    /// Whether only a program of version 3 runs the command.
    #[doc(hidden)]
    pub fn needs_v3(&self) -> bool {
        self.version >= 3
    }

    /// Whether the command can wait for data.
    #[doc(hidden)]
    pub fn may_block(&self) -> bool {
        self.may_block
    }

    /// Whether the command can touch more than its [`keys`](Self::keys). `args` starts with the name.
    #[doc(hidden)]
    pub fn is_dynamic(&self, args: &[Bytes]) -> bool {
        (self.is_dynamic)(args)
    }

    /// The database and name of the destination of `MOVE` or `COPY … DB`. `args` starts with the command's name.
    #[doc(hidden)]
    pub fn foreign_key<'a>(&self, args: &'a [Bytes]) -> Option<(u8, &'a Bytes)> {
        (self.foreign_key)(args)
    }

    /// Whether `count` arguments, including the name, satisfy the arity.
    pub fn accepts(&self, count: usize) -> bool {
        let required = self.arity.unsigned_abs() as usize;
        count == required || (self.arity < 0 && count > required)
    }

    /// The reply to an unknown subcommand or its wrong arity, which Redis gives before it queues a command.
    #[doc(hidden)]
    pub fn subcommand_error(&self, words: &[Bytes]) -> Option<Reply> {
        let rest = words.get(1..).filter(|_| !self.subcommands.is_empty())?;
        subcommands::find(&mut Args::new(self.name, rest), self.subcommands).err().map(Reply::from)
    }

    /// The reply to a wrong number of arguments.
    pub fn arity_error(&self) -> Reply {
        Error::arity(self.name).into()
    }

    /// Every key that the arguments name. `args` starts with the name.
    pub fn keys(&self, args: &[Bytes]) -> Vec<Bytes> {
        self.key_args(args).cloned().collect()
    }

    /// The positions of the [`keys`](Self::keys) in `args`.
    #[doc(hidden)]
    pub fn key_positions(&self, args: &[Bytes]) -> Vec<usize> {
        self.key_args(args).filter_map(|key| args.element_offset(key)).collect()
    }

    pub(crate) fn key_args<'a>(&self, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let distance = self.last_key.unsigned_abs() as usize;
        let last = if self.last_key < 0 { args.len().saturating_sub(distance) } else { distance };
        let fixed =
            args.iter().take(last + 1).skip(self.first_key.max(1) as usize).step_by(self.key_step.max(1) as usize);
        let movable = self.movable.and_then(|keys| match keys {
            MovableKeys::CountedAt(at) => {
                args.get(at + 1..)?.get(..usize::try_from(parse_integer(args.get(at)?)?).ok()?)
            }
            MovableKeys::Found(find) => Some(find(args)),
        });
        fixed.chain(movable.unwrap_or_default())
    }
}

static BY_NAME: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for (groups, version) in [(GROUPS, 1), (V2_GROUPS, 2), (V3_GROUPS, 3)] {
        for (group, commands) in groups {
            all.extend(commands.iter().map(|command| Command { group, version, ..*command }));
        }
    }
    all.sort_by_key(|command| command.name);
    all
});

/// All commands that clients may send, sorted by name.
pub fn commands() -> impl Iterator<Item = &'static Command> {
    BY_NAME.iter().filter(|command| !command.is_internal)
}

/// Finds a command by its name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static Command> {
    let at = BY_NAME.binary_search_by(|command| command.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase)));
    BY_NAME.get(at.ok()?)
}
