//! Divides a connection's commands between the cache and its session. It does no I/O.
//!
//! The cache answers only while the latest checkpoint covers all forwarded bytes. That keeps the replies in order without parsing
//! them. A hit behind a forwarded command is held until then, unless another command must be forwarded first. So a pipeline takes one
//! round trip, and a connection that always has reads in flight returns to the cache.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use thermocline_structures::keys;

use super::Cache;
use super::reads::{cacheable_keys, evaluate};
use crate::error::Error;
use crate::memory::{ITEM_OVERHEAD, Pool, Reservation, footprint};
use crate::parser::Parser;
use crate::relay::CHUNK_BYTES;
use crate::table::{Action, Call, Control, Local, Standalone};
use crate::{Checkpoint, Relayed};

/// The limit on an incomplete command, on the held ones, and on the written keys. A larger command is forwarded as it arrives.
const MAX_KEPT_BYTES: usize = 32 << 10;

/// The forwarded writes that no checkpoint has covered.
#[derive(Default)]
struct Writes {
    keys: BTreeSet<Bytes>,
    key_bytes: usize,
    /// Any other key may have changed too.
    has_unknown_keys: bool,
    /// The forwarded bytes at the end of the last write.
    end: u64,
}

pub(super) struct Router {
    /// From the client.
    pub(super) input: BytesMut,
    /// For the session.
    pub(super) outbound: Vec<u8>,
    /// For the client.
    pub(super) output: BytesMut,
    pub(super) has_input_ended: bool,
    output_memory: Reservation,
    cache: Arc<dyn Cache>,
    parser: Parser,
    /// The bytes of `input` that the parser has seen.
    parsed: usize,
    /// The start of the incomplete command has been forwarded.
    is_streaming: bool,
    /// Commands with their bytes.
    held: VecDeque<(Call, Vec<u8>)>,
    held_bytes: usize,
    forwarded_bytes: u64,
    state: Option<Checkpoint>,
    writes: Writes,
    /// The time of the last write with unknown keys. Older cache entries may lack it.
    written_at: Duration,
}

impl Router {
    pub(super) fn new(cache: Arc<dyn Cache>, pool: &Arc<Pool>) -> Self {
        Self {
            input: BytesMut::new(),
            outbound: Vec::new(),
            output: BytesMut::new(),
            has_input_ended: false,
            output_memory: pool.reservation(2 * CHUNK_BYTES),
            cache,
            parser: Parser::default(),
            parsed: 0,
            is_streaming: false,
            held: VecDeque::new(),
            held_bytes: 0,
            forwarded_bytes: 0,
            state: None,
            writes: Writes::default(),
            written_at: Duration::ZERO,
        }
    }

    pub(super) fn has_parsed_all(&self) -> bool {
        self.parsed == self.input.len()
    }

    pub(super) fn has_forwarded_all(&self) -> bool {
        self.has_input_ended && self.has_parsed_all() && self.held.is_empty() && self.outbound.is_empty()
    }

    pub(super) fn is_output_full(&self) -> bool {
        self.output.len() >= CHUNK_BYTES
    }

    /// Whether the session has running commands, a transaction or subscriptions, or no key to read.
    pub(super) fn is_busy(&self) -> bool {
        self.current_state().is_none_or(|state| state.readable.is_empty())
    }

    pub(super) fn mark_sent(&mut self, bytes: usize) {
        self.output.advance(bytes);
        if self.output.is_empty() {
            self.output = BytesMut::new();
            self.output_memory.try_resize(0);
        }
    }

    pub(super) fn receive(&mut self, Relayed { data, checkpoint, .. }: Relayed) {
        self.output.extend_from_slice(&data);
        let Some(state) = checkpoint else { return };
        // In a transaction, nothing is readable and the writes have not run.
        if state.received_bytes >= self.writes.end && !state.readable.is_empty() {
            let writes = std::mem::take(&mut self.writes);
            self.cache.invalidate(writes.keys.into_iter().collect());
            if writes.has_unknown_keys {
                self.written_at = self.cache.now();
            }
        }
        self.state = Some(state);
    }

    /// Handles commands until that fills a buffer, and returns whether there were any. It goes on if the output was full before,
    /// because many clients write a whole pipeline before they read any reply.
    pub(super) fn route(&mut self) -> bool {
        let (was_full, mut has_routed) = (self.is_output_full(), false);
        while self.state.is_some() && self.is_output_full() == was_full && self.outbound.len() < CHUNK_BYTES {
            if self.can_answer() && !self.held.is_empty() {
                self.answer_first();
            } else if !self.has_parsed_all() {
                self.parse();
            } else if self.has_input_ended && !self.held.is_empty() {
                self.forward_held();
            } else {
                break;
            }
            has_routed = true;
        }
        has_routed
    }

    fn current_state(&self) -> Option<&Checkpoint> {
        self.state.as_ref().filter(|state| state.received_bytes == self.forwarded_bytes)
    }

    fn can_answer(&self) -> bool {
        self.current_state().is_some() && !self.is_output_full()
    }

    fn parse(&mut self) {
        let mut rest = &self.input[self.parsed..];
        let outcome = self.parser.parse(&mut rest);
        self.parsed = self.input.len() - rest.len();
        let call = match outcome {
            Ok(Some(request)) => request.and_then(Call::new).ok(),
            Ok(None) if !self.is_streaming && self.parsed.max(self.parser.held_bytes()) <= MAX_KEPT_BYTES => return,
            Ok(None) => {
                if self.parser.held_bytes() > MAX_KEPT_BYTES {
                    self.parser.skip(Error::NO_MEMORY);
                }
                self.is_streaming = true;
                return self.forward_parsed(None);
            }
            // The session reports the error.
            Err(_) => {
                (self.parsed, self.has_input_ended) = (self.input.len(), true);
                None
            }
        };
        let is_whole = !std::mem::take(&mut self.is_streaming);
        match call {
            Some(call) if is_whole && self.should_hold(&call) => {
                self.held_bytes += footprint(&call.words) + self.parsed;
                self.held.push_back((call, self.input.split_to(std::mem::take(&mut self.parsed)).to_vec()));
            }
            call => self.forward_parsed(call.as_ref()),
        }
    }

    fn should_hold(&self, call: &Call) -> bool {
        self.held_bytes + footprint(&call.words) + self.parsed <= MAX_KEPT_BYTES
            && (self.can_answer() || self.cached_reply(call).is_some())
    }

    fn answer_first(&mut self) {
        let Some((call, bytes)) = self.held.pop_front() else { return };
        self.held_bytes -= footprint(&call.words) + bytes.len();
        if let Some(reply) = self.cached_reply(&call)
            && self.output_memory.try_resize(self.output_memory.bytes().max(self.output.len() + reply.len()))
        {
            self.output.extend_from_slice(&reply);
            self.count(&call, true);
        } else {
            self.forward(Some(&call), &bytes);
            self.forward_held();
        }
    }

    fn cached_reply(&self, call: &Call) -> Option<Bytes> {
        let state = self.state.as_ref().filter(|_| !self.writes.has_unknown_keys)?;
        let keys = cacheable_keys(call, state)?;
        let wanted = keys.len();
        // It goes on after a miss, so that all missing keys load at once.
        let unwritten = keys.into_iter().filter(|key| !self.writes.keys.contains(key));
        let found: Vec<_> =
            unwritten.filter_map(|key| self.cache.get(&key, self.written_at).map(|cached| (key, cached))).collect();
        if found.len() == wanted { evaluate(call, state, found) } else { None }
    }

    fn count(&self, call: &Call, is_hit: bool) {
        let keys = self.state.as_ref().and_then(|state| cacheable_keys(call, state));
        keys.iter().flatten().for_each(|key| self.cache.count(key, is_hit));
    }

    fn forward_parsed(&mut self, call: Option<&Call>) {
        self.forward_held();
        let bytes = self.input.split_to(std::mem::take(&mut self.parsed));
        self.forward(call, &bytes);
    }

    fn forward_held(&mut self) {
        self.held_bytes = 0;
        for (call, bytes) in std::mem::take(&mut self.held) {
            self.forward(Some(&call), &bytes);
        }
    }

    /// Without a `call`, the bytes are taken for a write of any key: a later release may know their command.
    fn forward(&mut self, call: Option<&Call>, bytes: &[u8]) {
        self.outbound.extend_from_slice(bytes);
        self.forwarded_bytes += bytes.len() as u64;
        let database = self.state.as_ref().map_or(0, |state| state.database);
        match (call, call.and_then(written_names)) {
            (Some(call), Some(names)) if names.is_empty() => return self.count(call, false),
            (_, Some(names)) if self.writes.key_bytes + footprint(&names) <= MAX_KEPT_BYTES => {
                for name in names {
                    if self.writes.keys.insert(keys::stored(database, &name)) {
                        self.writes.key_bytes += name.len() + ITEM_OVERHEAD;
                    }
                }
            }
            _ => self.writes.has_unknown_keys = true,
        }
        self.writes.end = self.forwarded_bytes;
    }
}

/// The names in the selected database that a command may change. `None`: any key.
fn written_names(call: &Call) -> Option<Vec<Bytes>> {
    match call.spec.action {
        Action::Data(command) if !command.is_read_only() => {
            let reaches_further =
                call.is_script() || command.is_dynamic(&call.words) || command.foreign_key(&call.words).is_some();
            (!reaches_further).then(|| call.keys())
        }
        Action::Standalone(Standalone::FlushAll | Standalone::FlushDb) => None,
        // The database of the writes behind them is unknown.
        Action::Local(Local::Select) | Action::Control(Control::Reset) => None,
        _ => Some(Vec::new()),
    }
}
