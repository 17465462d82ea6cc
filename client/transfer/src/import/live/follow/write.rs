//! A command for the cluster.

use bytes::Bytes;
use thermocline_structures::lookup;

use super::protocol::number;

/// What the cluster counts for each argument besides its bytes.
const WORD_OVERHEAD_BYTES: usize = 64;

/// A key in the cluster. Its name includes the prefix.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Key {
    pub database: u8,
    pub name: Bytes,
}

/// Decides what the reply means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It must succeed.
    Change,
    /// It deletes a key of the cluster whose name the source is about to use.
    Replace,
    /// It moves a deadline that may no longer exist.
    Deadline,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    pub database: u8,
    pub words: Vec<Bytes>,
    pub purpose: Purpose,
}

impl Write {
    /// `command key arguments`
    pub(super) fn on(key: &Key, command: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Self {
        let words = [command.into(), key.name.clone()].into_iter().chain(arguments).collect();
        Self { database: key.database, words, purpose: Purpose::Change }
    }

    pub(super) fn purpose(self, purpose: Purpose) -> Self {
        Self { purpose, ..self }
    }

    /// The keys that it names.
    pub(super) fn keys(&self) -> Vec<Key> {
        let Some(command) = lookup(&self.words[0]) else { return Vec::new() };
        let own = command.keys(&self.words).into_iter().map(|name| Key { database: self.database, name });
        match command.foreign_key(&self.words) {
            // `COPY` does not use the name of its destination in the selected database.
            Some((database, name)) => own.take(1).chain([Key { database, name: name.clone() }]).collect(),
            None => own.collect(),
        }
    }

    pub(super) fn is_script(&self) -> bool {
        self.words[0] == "EVAL"
    }

    /// Whether it reads further keys, as `SORT` with patterns does. The import's scripts declare all of theirs.
    pub(super) fn is_dynamic(&self) -> bool {
        !self.is_script() && lookup(&self.words[0]).is_some_and(|command| command.is_dynamic(&self.words))
    }

    /// Its words for an error message. A script's first argument names the command that it emulates.
    pub(super) fn label(&self) -> Vec<Bytes> {
        let positions = if self.is_script() { [3 + number(&self.words[2]).unwrap_or(0_usize), 3] } else { [0, 1] };
        positions.iter().filter_map(|at| self.words.get(*at).cloned()).collect()
    }
}

/// The size of arguments for the limits of the cluster.
pub(super) fn weight(words: &[Bytes]) -> usize {
    words.iter().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum()
}

pub(super) fn decimal(number: impl ToString) -> Bytes {
    number.to_string().into()
}

/// `FIELDS count field...`
pub(super) fn field_list(fields: &[Bytes]) -> impl Iterator<Item = Bytes> {
    ["FIELDS".into(), decimal(fields.len())].into_iter().chain(fields.iter().cloned())
}
