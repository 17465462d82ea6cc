//! Tests through [`run`]. Replies are compared with Valkey's in `tests/cluster`.

mod databases;
mod field_ttls;
mod format;
mod large;
mod portable;
mod programs;
mod random;
mod samples;

use bytes::Bytes;

use crate::{Memory, Options, Output, Program, Protocol, run};

pub(crate) const NOW_MS: u64 = 1_700_000_000_000;

pub(crate) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

/// A version 1 program of commands separated by `; `.
fn program(seed: u64, script: &str) -> Program {
    let mut program = Program::new(Protocol::Resp3, seed);
    script.split("; ").for_each(|line| program.push(&words(line)));
    program
}

/// Records in memory and a session. By default it runs version 3 programs in RESP3 at [`NOW_MS`].
#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) memory: Memory,
    seed: u64,
    pub(crate) is_v2: bool,
    pub(crate) options: Options,
    pub(crate) protocol: Protocol,
    /// Records that have expired by this time are removed before each program.
    pub(crate) now_ms: u64,
    /// The number of records that the last program changed.
    pub(crate) writes: usize,
    /// The output of the last program.
    pub(crate) output: Output,
}

impl Default for Database {
    fn default() -> Self {
        Self {
            memory: Memory::default(),
            seed: 0,
            is_v2: true,
            options: Options { is_v3: true, ..Options::default() },
            protocol: Protocol::Resp3,
            now_ms: NOW_MS,
            writes: 0,
            output: Output::default(),
        }
    }
}

impl Database {
    pub(crate) fn v1() -> Self {
        Self { is_v2: false, ..Self::default() }
    }

    pub(crate) fn resp2() -> Self {
        Self { protocol: Protocol::Resp2, ..Self::default() }
    }

    pub(crate) fn filled(len: usize) -> Self {
        Self::default().fill(len)
    }

    /// Adds the hash `h`, set `s`, sorted set `z` and list `l`, each with the members `m0`, `m1` and so on.
    /// Version 2 writes them, so that all four get element records at the same length.
    pub(crate) fn fill(mut self, len: usize) -> Self {
        let is_v3 = std::mem::take(&mut self.options.is_v3);
        for (command, item) in [("HSET h", " m# #"), ("SADD s", " m#"), ("ZADD z", " # m#"), ("RPUSH l", " m#")] {
            let items: String = (0..len).map(|n| item.replace('#', &n.to_string())).collect();
            assert_eq!(self.call(&format!("{command}{items}")), format!(":{len}"));
        }
        self.options.is_v3 = is_v3;
        self
    }

    /// Runs commands separated by `; `, and returns the lines of the replies without the lengths of strings.
    pub(crate) fn call(&mut self, script: &str) -> String {
        let mut program = self.program();
        script.split("; ").for_each(|line| program.push(&words(line)));
        self.run(&program.encode())
    }

    /// As [`call`](Self::call), for one command whose words may hold any bytes.
    pub(crate) fn call_words(&mut self, words: &[impl AsRef<[u8]>]) -> String {
        let mut program = self.program();
        program.push(&words.iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect::<Vec<_>>());
        self.run(&program.encode())
    }

    /// An empty program with the next seed.
    pub(crate) fn program(&mut self) -> Program {
        self.seed += 1;
        match self.is_v2 {
            true => Program::with_options(self.protocol, self.seed, 0, &self.options),
            false => Program::new(self.protocol, self.seed),
        }
    }

    pub(crate) fn run(&mut self, code: &Bytes) -> String {
        if self.now_ms != NOW_MS {
            self.memory.entries.retain(|_, entry| !(1..=self.now_ms).contains(&entry.expires_at_ms));
        }
        self.memory.reads = 0;
        let Ok(effects) = run(code, self.now_ms, &mut self.memory);
        (self.writes, self.output) = (effects.changes.len(), Output::decode(effects.reply));
        self.memory.apply(effects.changes);
        let replies = String::from_utf8_lossy(&self.output.replies);
        replies.lines().filter(|line| *line == "$-1" || !line.starts_with('$')).collect::<Vec<_>>().join(" ")
    }
}
