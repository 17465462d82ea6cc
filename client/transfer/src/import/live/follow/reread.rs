//! Copies the keys that are [in doubt](super::deadlines) from the source.
//!
//! The copies are ahead of the stream. That is safe only at the cutover, when the rest of the stream holds nothing but deletions.

use bytes::Bytes;

use super::{
    super::server::Connection,
    Follow,
    error::Result,
    protocol::Command,
    translate::translate,
    write::{Key, decimal},
};
use crate::{error::TransferError, import::redis_keys::key_label};

impl Follow {
    /// Returns a difference if a key cannot be read.
    pub(super) async fn reread(&mut self) -> Result<Option<String>> {
        let mut connection = None;
        let difference = loop {
            let Some(key) = self.mirror.ledger.lock().deadlines.doubted_key()? else { break None };
            let command = match Box::pin(self.replacement(&mut connection, &key)).await {
                Ok(command) => command,
                Err(cause) => {
                    let key = key_label(key.database.into(), &key.name);
                    break Some(format!("keys such as {key} may differ, and cannot be read again: {cause}"));
                }
            };
            // The first step deletes the key, which ends the doubt.
            self.mirror.stage(translate(&self.mirror.scope, &command, 0)?).await?;
            if self.mirror.staged.fills(self.mirror.lanes.capacity) {
                self.mirror.apply().await?;
                self.mirror.review().await?;
            }
        };
        self.mirror.apply().await.map(|()| difference)
    }

    /// A command that gives the key its present state in the source.
    async fn replacement(&self, connection: &mut Option<Connection>, key: &Key) -> Result<Command, TransferError> {
        let source = match connection {
            Some(source) => source,
            none => none.insert(self.link.source.connect(self.link.timeout).await?),
        };
        let database = self.mirror.scope.selected.map_or_else(|| key.database.into(), |(from, _)| from);
        let name = key.name.slice(self.mirror.scope.prefix.len()..);
        source.select(database).await?;
        let (at_ms, payload): (i64, Option<Vec<u8>>) =
            source.query(redis::pipe().cmd("PEXPIRETIME").arg(&name[..]).cmd("DUMP").arg(&name[..])).await?;
        let words: Vec<Bytes> = match payload {
            Some(payload) => vec!["RESTORE".into(), name, decimal(at_ms.max(0)), payload.into(), "ABSTTL".into()],
            None => vec!["DEL".into(), name],
        };
        Ok(Command { database, words })
    }
}
