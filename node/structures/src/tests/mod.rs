//! Tests through [`run`]. Replies are compared with Valkey's in `tests/layers`.

mod format;
mod large;
mod portable;
mod programs;
mod random;

use bytes::Bytes;

use crate::{Memory, Program, Protocol, run};

pub(crate) const NOW_MS: u64 = 1_700_000_000_000;

pub(crate) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

/// A program of commands separated by `; `.
fn program(seed: u64, script: &str) -> Program {
    let mut program = Program::new(Protocol::Resp3, seed);
    script.split("; ").for_each(|line| program.push(&words(line)));
    program
}

#[derive(Clone, Default)]
pub(crate) struct Database {
    pub(crate) memory: Memory,
    seed: u64,
    /// The number of records that the last program changed.
    pub(crate) writes: usize,
}

impl Database {
    /// The hash `h`, set `s`, sorted set `z` and list `l`, each with the members `m0`, `m1` and so on.
    pub(crate) fn filled(len: usize) -> Self {
        let mut database = Self::default();
        for (command, item) in [("HSET h", " m# #"), ("SADD s", " m#"), ("ZADD z", " # m#"), ("RPUSH l", " m#")] {
            let items: String = (0..len).map(|n| item.replace('#', &n.to_string())).collect();
            assert_eq!(database.call(&format!("{command}{items}")), format!(":{len}"));
        }
        database
    }

    /// Runs a script, and returns the lines of the replies without the lengths of strings.
    pub(crate) fn call(&mut self, script: &str) -> String {
        self.seed += 1;
        self.memory.reads = 0;
        let Ok(effects) = run(&program(self.seed, script).encode(), NOW_MS, &mut self.memory);
        self.writes = effects.changes.len();
        self.memory.apply(effects.changes);
        let reply = String::from_utf8_lossy(&effects.reply);
        reply.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
    }
}
