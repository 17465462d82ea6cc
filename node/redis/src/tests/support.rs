//! A front end on records in memory, and a client that sees its bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use thermocline_structures::{Entry, Memory, Protocol, Records, Reply, reply_len};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

use super::journal::{self, Journal};
use crate::{
    Changes, Failure, Frontend, Gate, Host, HostStatus, KeyCount, Link, Message, Peers, Pending, Scan, Storage, Topic,
    Versions,
};

pub(super) const POOL_BYTES: usize = 4 << 20;

/// A key's first byte is its shard.
#[derive(Default)]
pub(super) struct State {
    pub(super) records: Memory,
    /// Whether it runs version 2 programs, also across shards.
    pub(super) is_upgraded: bool,
    /// The number of programs that have written each key.
    tokens: BTreeMap<Bytes, u64>,
    /// A call for more watch tokens than this evicts them, which changes them.
    pub(super) token_capacity: Option<usize>,
    pub(super) writes: usize,
    /// The result of the next call.
    pub(super) failure: Option<Failure>,
    /// The result of every program that names this key.
    pub(super) broken: Option<(Bytes, Failure)>,
    /// Delays all calls.
    pub(super) is_electing: bool,
    has_delayed: bool,
    pub(super) estimates: BTreeMap<u8, KeyCount>,
    pub(super) calls: u64,
    /// The records that scans have returned.
    pub(super) scanned: usize,
    pub(super) journal: Arc<Mutex<Journal>>,
}

impl State {
    fn apply(&mut self, changes: Vec<(Bytes, Option<Entry>)>) {
        self.journal.lock().record(&changes);
        self.records.apply(changes);
    }
}

#[derive(Default)]
pub(super) struct Fake(pub(super) Mutex<State>);

impl Fake {
    fn run_if(&self, accepts: bool, keys: &[Bytes], code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        if let Some((_, failure)) = self.0.lock().broken.clone().filter(|(key, _)| keys.contains(key)) {
            return Box::pin(async { Err(failure) });
        }
        self.call(move |state| {
            accepts.then(|| {
                let Ok(effects) = thermocline_structures::run(&code, self.now_ms(), &mut state.records);
                state.writes += usize::from(!read_only);
                effects.changes.iter().for_each(|(key, _)| *state.tokens.entry(key.clone()).or_default() += 1);
                state.apply(effects.changes);
                effects.reply
            })
        })
    }

    /// Calls take different times, so that they overtake each other.
    fn call<'a, T>(&'a self, call: impl FnOnce(&mut State) -> T + Send + 'a) -> Pending<'a, T> {
        Box::pin(async move {
            while self.0.lock().is_electing {
                self.0.lock().has_delayed = true;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            self.0.lock().calls += 1;
            let delay = self.0.lock().calls.pow(2) % 7;
            tokio::time::sleep(Duration::from_millis(delay)).await;
            let state = &mut *self.0.lock();
            state.failure.take().map_or_else(|| Ok(call(state)), Err)
        })
    }
}

impl Storage for Fake {
    fn get(&self, key: Bytes) -> Pending<'_, Option<Entry>> {
        self.call(move |state| state.records.entries.get(&key).cloned())
    }

    fn scan<'a>(&'a self, Scan { start, end, reverse, limit, .. }: Scan<'a>) -> Pending<'a, Vec<(Bytes, Entry)>> {
        let end = if end.is_empty() { &[0xff; 2] } else { end };
        self.call(move |state| {
            let records = state.records.scan(start, end, reverse, limit).unwrap();
            state.scanned += records.len();
            records
        })
    }

    fn run(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        self.run_if(self.runs_v2_programs() || keys.iter().all(|key| key[0] == keys[0][0]), &keys, code, read_only)
    }

    /// Like a node, it declines a batch that changes shards only a few times.
    fn run_pipelined(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        let changes = keys.windows(2).filter(|pair| pair[0][0] != pair[1][0]).count();
        self.run_if(!(1..=8).contains(&changes), &keys, code, read_only)
    }

    fn commit(&self, expected: Versions, changes: Vec<(Bytes, Option<Entry>)>) -> Pending<'_, bool> {
        self.call(move |state| {
            let holds = expected
                .iter()
                .all(|(key, version)| state.records.entries.get(key).map(|entry| entry.version) == *version);
            if holds {
                state.writes += 1;
                state.apply(changes);
            }
            holds
        })
    }

    fn take_delay(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_delayed)
    }

    fn clear(&self) -> Pending<'_, ()> {
        self.call(|state| state.records.entries.clear())
    }

    fn shard_end<'a>(&'a self, key: &'a [u8]) -> Pending<'a, Bytes> {
        Box::pin(async { Ok(key.iter().take(1).map(|first| first.saturating_add(1)).collect()) })
    }

    fn runs_v2_programs(&self) -> bool {
        self.0.lock().is_upgraded
    }

    fn runs_v3_programs(&self) -> bool {
        self.runs_v2_programs()
    }

    fn require_v2_programs(&self) -> Pending<'_, ()> {
        Box::pin(async {
            self.runs_v2_programs().then_some(()).ok_or_else(|| Failure::Unavailable("upgrading".to_owned()))
        })
    }

    fn delete_range(&self, start: Bytes, end: Bytes) -> Pending<'_, ()> {
        self.call(move |state| {
            state.records.entries.retain(|key, _| !(&start..&end).contains(&key));
            state.apply(Vec::new());
            state.journal.lock().record_range(start, end);
        })
    }

    fn changes(&self) -> Changes {
        journal::follow(Arc::clone(&self.0.lock().journal))
    }

    fn limits_watch_tokens(&self) -> bool {
        self.0.lock().token_capacity.is_some()
    }

    fn watch_tokens(&self, keys: Vec<Bytes>) -> Pending<'_, Vec<Option<u64>>> {
        self.call(move |state| {
            let evicts = state.token_capacity.is_some_and(|capacity| keys.len() > capacity);
            let unwritten = if evicts { state.calls } else { 0 };
            keys.iter().map(|key| Some(state.tokens.get(key).copied().unwrap_or(unwritten))).collect()
        })
    }
}

impl Peers for Fake {
    fn publish<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<u64>> {
        Box::pin(async { vec![0; messages.len()] })
    }

    fn subscriptions<'a>(&'a self, _: Topic, _: &'a [Bytes]) -> BoxFuture<'a, Vec<(Bytes, u64)>> {
        Box::pin(async { Vec::new() })
    }

    fn resolve_cursor(&self, _: u64) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async { None })
    }

    fn key_estimates(&self) -> BoxFuture<'_, BTreeMap<u8, KeyCount>> {
        Box::pin(async { self.0.lock().estimates.clone() })
    }
}

impl Host for Fake {
    fn now_ms(&self) -> u64 {
        1_700_000_000_250
    }

    fn status(&self) -> HostStatus {
        HostStatus::default()
    }

    fn observe(&self, _: &'static str, _: usize, _: Duration) {}
}

impl Link for CancellationToken {
    fn address(&self) -> String {
        "127.0.0.1:1".to_owned()
    }

    fn announced_address(&self) -> Option<(String, u16)> {
        Some(("127.0.0.2".to_owned(), 6379))
    }

    fn shutdown(&self) -> Self {
        self.clone()
    }

    fn admit(&mut self) {}

    fn set_busy(&mut self, _: bool) {}
}

pub(super) fn start() -> (Arc<Frontend>, Arc<Fake>) {
    let fake = Arc::new(Fake::default());
    (node(&fake, 1), fake)
}

pub(super) fn start_v2() -> (Arc<Frontend>, Arc<Fake>) {
    let (frontend, fake) = start();
    fake.0.lock().is_upgraded = true;
    (frontend, fake)
}

/// A front end on these records, which no message of another reaches.
pub(super) fn node(fake: &Arc<Fake>, seed: u64) -> Arc<Frontend> {
    Frontend::new(fake.clone(), fake.clone(), fake.clone(), POOL_BYTES, seed)
}

pub(super) struct Client {
    pub(super) stream: DuplexStream,
    received: BytesMut,
}

impl Client {
    pub(super) fn of(frontend: &Arc<Frontend>) -> Self {
        Self::behind(frontend, None)
    }

    pub(super) fn behind(frontend: &Arc<Frontend>, gate: Option<Box<dyn Gate>>) -> Self {
        let (stream, served) = tokio::io::duplex(64 << 10);
        tokio::spawn(Arc::clone(frontend).serve(Box::new(served), Box::new(CancellationToken::new()), gate));
        Self { stream, received: BytesMut::new() }
    }

    /// Sends commands that are separated by `; ` as one pipeline.
    pub(super) async fn send(&mut self, commands: &str) {
        let mut encoded = Vec::new();
        for command in commands.split_terminator("; ") {
            let words = command.split(' ').map(|word| Reply::bulk(word.to_owned()));
            Reply::Array(words.collect()).encode(Protocol::Resp2, &mut encoded);
        }
        self.stream.write_all(&encoded).await.unwrap();
    }

    /// The lines of the next reply, joined by spaces and without the lengths of strings. `None` once the connection is closed.
    pub(super) async fn receive(&mut self) -> Option<String> {
        loop {
            if let Some(length) = reply_len(&self.received) {
                let reply = self.received.split_to(length);
                let text = String::from_utf8_lossy(&reply);
                return Some(
                    text.lines().filter(|line| !line.starts_with('$') || *line == "$-1").collect::<Vec<_>>().join(" "),
                );
            }
            self.stream.read_buf(&mut self.received).await.ok().filter(|read| *read > 0)?;
        }
    }

    /// One reply for each command, separated by `; `.
    pub(super) async fn call(&mut self, commands: &str) -> String {
        self.send(commands).await;
        let mut replies = Vec::new();
        for _ in commands.split_terminator("; ") {
            replies.push(self.receive().await.unwrap());
        }
        replies.join("; ")
    }

    /// Calls one command, whose words may hold any bytes.
    pub(super) async fn call_words(&mut self, words: &[impl AsRef<[u8]>]) -> String {
        let (words, mut encoded) = (words.iter().map(|word| Reply::bulk(word.as_ref().to_vec())), Vec::new());
        Reply::Array(words.collect()).encode(Protocol::Resp2, &mut encoded);
        self.stream.write_all(&encoded).await.unwrap();
        self.receive().await.unwrap()
    }

    pub(super) async fn refused(&mut self, command: &str, error: &str) {
        let reply = self.call(command).await;
        assert!(reply.starts_with(error), "{reply:.200}");
    }
}
