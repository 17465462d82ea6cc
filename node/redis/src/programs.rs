//! Hands programs to the storage, and splits their replies.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_structures::{Block, Memory, Output, Program, events, reply_len};

use crate::error::Result;
use crate::{Failure, Frontend};

/// The encoded replies of a program's commands.
pub(crate) struct Replies {
    encoded: Bytes,
    block: Option<Block>,
    /// The stored keys that the program has reported as changed.
    pub(crate) changed: Vec<Bytes>,
}

impl Replies {
    /// Whether a watched key has changed.
    pub(crate) const fn is_aborted(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Set if a blocking command has found nothing.
    pub(crate) const fn take_block(&mut self) -> Option<Block> {
        self.block.take()
    }

    /// The next command's reply. Every command must get one, or the client would match replies to the wrong commands.
    pub(crate) fn take(&mut self) -> Bytes {
        match reply_len(&self.encoded).filter(|length| *length <= self.encoded.len()) {
            Some(length) => self.encoded.split_to(length),
            None => Bytes::from_static(b"-ERR the shard sent no reply for the command\r\n"),
        }
    }
}

impl Frontend {
    /// Runs a program without scripts atomically.
    pub(crate) async fn execute(self: &Arc<Self>, program: Program) -> Result<Replies> {
        self.accept(self.run(program).await?).await
    }

    /// Runs a program atomically. The caller must [`accept`](Self::accept) an output that has no question.
    pub(crate) async fn run(&self, program: Program) -> Result<Output> {
        if let Some(output) = self.run_without_records(&program) {
            return Ok(output);
        }
        let (read_only, (keys, code)) = (program.is_read_only(), program.into_parts());
        Ok(Output::decode(match self.storage.run(keys.clone(), code.clone(), read_only).await? {
            Some(reply) => reply,
            None => Box::pin(self.execute_optimistically(&keys, &code)).await?,
        }))
    }

    /// As [`run`](Self::run). The program aborts unless the missing keys that it watches still have these tokens.
    pub(crate) async fn run_watching(&self, program: Program, tokens: &[(Bytes, u64)]) -> Result<Output> {
        if program.is_read_only() {
            // A token that holds after the read has held during it.
            let output = self.run(program).await?;
            return Ok(if self.tokens_hold(tokens).await? { output } else { Output::default() });
        }
        // This saves the commits of a block that must abort. It is also the only check if the leader is an older node.
        if !self.tokens_hold(tokens).await? {
            return Ok(Output::default());
        }
        let (keys, code) = program.into_parts();
        Ok(self.storage.run_watching(keys, code, tokens).await?.map(Output::decode).unwrap_or_default())
    }

    async fn tokens_hold(&self, tokens: &[(Bytes, u64)]) -> Result<bool> {
        let (keys, expected): (Vec<_>, Vec<_>) = tokens.iter().map(|(key, token)| (key.clone(), Some(*token))).unzip();
        Ok(self.storage.watch_tokens(keys).await? == expected)
    }

    /// Sends a program's messages, wake-ups and invalidations, and returns its replies or its refusal.
    pub(crate) async fn accept(self: &Arc<Self>, mut output: Output) -> Result<Replies> {
        if let Some(refusal) = output.refusal {
            return Err(refusal.into());
        }
        let changed = events::take_changes(&mut output.messages);
        self.tracking.invalidate(&changed);
        self.announce(output.ready, output.messages).await;
        Ok(Replies { encoded: output.replies, block: output.block, changed })
    }

    /// Runs pipelined commands together. `None`, without effect, if they are to run shard by shard. After [`Failure::Invalid`], they
    /// may still succeed one by one.
    pub(crate) async fn execute_pipelined(self: &Arc<Self>, program: Program) -> Result<Option<Replies>, Failure> {
        let output = match self.run_without_records(&program) {
            Some(output) => output,
            None => {
                let (read_only, (keys, code)) = (program.is_read_only(), program.into_parts());
                let Some(reply) = self.storage.run_pipelined(keys, code, read_only).await? else { return Ok(None) };
                Output::decode(reply)
            }
        };
        let replies = if output.question.is_some() { None } else { self.accept(output).await.ok() };
        replies.map(Some).ok_or_else(|| Failure::Invalid("the commands cannot run together".to_owned()))
    }

    /// `None` if the program may touch a record.
    fn run_without_records(&self, program: &Program) -> Option<Output> {
        (program.keys().is_empty() && !program.is_dynamic()).then(|| {
            let Ok(effects) =
                thermocline_structures::run(&program.encode(), self.host.now_ms(), &mut Memory::default());
            Output::decode(effects.reply)
        })
    }
}
