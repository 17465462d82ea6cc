//! The selected database as a whole: the front end's answers about it, and the program's changes since.

use bytes::Bytes;

use super::Transaction;
use crate::error::{Error, Result};
use crate::keys::{self, Listed};

const CHANGES_PER_STEP: usize = 16;

impl<'a> Transaction<'a> {
    /// The front end's [`Answer`](crate::Answer). Without one, the error ends the program and asks for it.
    pub(crate) fn ask(&self, command: &'static str, args: &[Bytes]) -> Result<&'a [Bytes]> {
        let (words, answers) = ([&[command.into()], args].concat(), &self.context.options.answers);
        match answers.iter().find(|answer| answer.database == self.database && answer.words == words) {
            Some(answer) => Ok(&answer.reply),
            None => Err(Error::Question(self.database, words)),
        }
    }

    /// Whether the program has written or deleted a key.
    pub(crate) fn has_changed(&self, name: &Bytes) -> bool {
        self.overlay.changes.contains_key(&self.stored(name))
    }

    /// The existing keys that the program has written.
    pub(crate) fn written_names(&mut self) -> Result<Vec<Bytes>> {
        let written = self.changed_keys()?.into_iter().filter(|(_, exists)| *exists);
        let names = written.filter_map(|(key, _)| match keys::listed(&key) {
            Listed::Name(_, name) => Some(name),
            _ => Some(self.overlay.changes.get(&keys::name_record(&key)?)?.as_ref()?.value.clone()),
        });
        Ok(names.collect())
    }

    /// The number of keys that the program has created, less those that it has deleted.
    pub(crate) fn key_count_change(&mut self) -> Result<i64> {
        let changed = self.changed_keys()?;
        self.charge(changed.len(), 0)?;
        changed
            .iter()
            .map(|(key, exists)| Ok(i64::from(*exists) - i64::from(self.records.metadata(key)?.is_some())))
            .sum()
    }

    /// The stored keys of the changed names, and whether each exists now.
    fn changed_keys(&mut self) -> Result<Vec<(Bytes, bool)>> {
        self.charge(self.overlay.changes.len() / CHANGES_PER_STEP, 0)?;
        let selected = self.overlay.changes.iter().filter(|(key, _)| match keys::listed(key) {
            Listed::Name(database, _) | Listed::Hashed(database) => database == self.database,
            Listed::Internal => false,
        });
        Ok(selected.map(|(key, change)| (key.clone(), change.is_some())).collect())
    }
}
