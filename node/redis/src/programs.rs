//! Hands programs to the storage, and splits their replies.

use bytes::Bytes;
use thermocline_structures::{Memory, Program, reply_len};

use crate::error::Result;
use crate::{Failure, Frontend};

/// The encoded replies of a program's commands.
pub(crate) struct Replies(Bytes);

impl Replies {
    /// Whether a watched key has changed.
    pub(crate) const fn is_aborted(&self) -> bool {
        self.0.is_empty()
    }

    /// The next command's reply. Every command must get one, or the client would match replies to the wrong commands.
    pub(crate) fn take(&mut self) -> Bytes {
        match reply_len(&self.0).filter(|length| *length <= self.0.len()) {
            Some(length) => self.0.split_to(length),
            None => Bytes::from_static(b"-ERR the shard sent no reply for the command\r\n"),
        }
    }
}

impl Frontend {
    /// Runs a program atomically.
    pub(crate) async fn execute(&self, program: Program) -> Result<Replies> {
        let (read_only, (keys, code)) = (program.is_read_only(), program.into_parts());
        if keys.is_empty() {
            return Ok(self.execute_without_keys(&code));
        }
        match self.storage.run(keys.clone(), code.clone(), read_only).await? {
            Some(reply) => Ok(Replies(reply)),
            None => Box::pin(self.execute_optimistically(&keys, &code)).await.map(Replies),
        }
    }

    /// Runs pipelined commands together. `None`, without effect, if they are to run shard by shard.
    pub(crate) async fn execute_pipelined(&self, program: Program) -> Result<Option<Replies>, Failure> {
        let (read_only, (keys, code)) = (program.is_read_only(), program.into_parts());
        if keys.is_empty() {
            return Ok(Some(self.execute_without_keys(&code)));
        }
        Ok(self.storage.run_pipelined(keys, code, read_only).await?.map(Replies))
    }

    fn execute_without_keys(&self, code: &Bytes) -> Replies {
        let Ok(effects) = thermocline_structures::run(code, self.host.now_ms(), &mut Memory::default());
        Replies(effects.reply)
    }
}
