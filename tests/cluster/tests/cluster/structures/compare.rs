//! Sends the same commands to Valkey and to Thermocline, and compares the replies.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

use super::connection::{Command, Connection, Frame, command};
use super::generator::{Generator, PREFIXES, TYPES};

pub struct Pair {
    pub valkey: Connection,
    pub ours: Connection,
}

impl Pair {
    /// Runs one seed from empty databases, and returns the number of commands. The seed's lowest bit selects the
    /// protocol, and the next one large collections.
    pub fn run_seed(&mut self, seed: u64, pipelines: usize) -> Result<usize> {
        for connection in [&mut self.valkey, &mut self.ours] {
            ensure!(connection.call(&format!("HELLO {}", 2 + seed % 2))?.tag != '-', "HELLO failed");
        }
        self.compare(&[command("FLUSHALL")])?;
        let (mut generator, mut sent) = (Generator::new(seed, seed & 2 != 0), 0);
        for step in 0..pipelines {
            let commands: Vec<_> = (0..=step % 8).flat_map(|_| generator.request()).collect();
            self.compare(&commands).with_context(|| format!("seed {seed}, pipeline {step}"))?;
            sent += commands.len();
        }
        for key in TYPES.into_iter().chain(["bitmap"]).flat_map(|of| PREFIXES.map(|prefix| format!("{prefix}:{of}"))) {
            self.compare_key(&key.into()).with_context(|| format!("seed {seed}, final state"))?;
        }
        Ok(sent)
    }

    /// Compares the type, the contents and the expiry of a key.
    pub fn compare_key(&mut self, key: &Bytes) -> Result<()> {
        let mut reads = [
            "TYPE",
            "PEXPIRETIME",
            "GET",
            "HGETALL",
            "HPEXPIRETIME FIELDS 4 a b c m1",
            "SMEMBERS",
            "LRANGE 0 -1",
            "ZRANGE 0 -1 WITHSCORES",
            "XRANGE - +",
            "XPENDING g",
        ]
        .map(command);
        reads.iter_mut().for_each(|read| read.insert(1, key.clone()));
        self.compare(&reads)
    }

    pub fn compare(&mut self, commands: &[Command]) -> Result<()> {
        let replies = self.valkey.pipeline(commands)?.into_iter().zip(self.ours.pipeline(commands)?);
        for (at, (expected, actual)) in replies.enumerate() {
            let queued = expected.items.len();
            if commands[at][0] == "EXEC" && queued > 0 && (actual.tag, actual.items.len()) == (expected.tag, queued) {
                let mut results = commands[at - queued..at].iter().zip(expected.items).zip(actual.items);
                results.try_for_each(|((command, expected), actual)| check(command, expected, actual))?;
            } else {
                check(&commands[at], expected, actual)?;
            }
        }
        Ok(())
    }
}

fn check(command: &Command, mut expected: Frame, mut actual: Frame) -> Result<()> {
    normalize(command, &mut expected);
    normalize(command, &mut actual);
    if [&b"Z"[..], b"BZ", b"GEO"].iter().any(|prefix| command[0].starts_with(prefix)) {
        reconcile_scores(&expected, &mut actual, command[0] == "ZSCAN");
    }
    ensure!(expected == actual, "{command:?}\n     Valkey: {expected:?}\nThermocline: {actual:?}");
    Ok(())
}

/// Removes unspecified order and random choices.
fn normalize(command: &Command, reply: &mut Frame) {
    let name = str::from_utf8(&command[0]).unwrap();
    match name {
        "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" => reply.items.sort(),
        "HGETALL" => reply.items.as_chunks_mut::<2>().0.sort(),
        "HSCAN" | "SSCAN" | "ZSCAN" if reply.items.len() == 2 => {
            let found = &mut reply.items[1].items;
            let names_only = name == "SSCAN" || command.last().is_some_and(|option| option.starts_with(b"NO"));
            if names_only { found.sort() } else { found.as_chunks_mut::<2>().0.sort() }
        }
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" => blank_strings(reply),
        // The advice after this text differs between versions of Valkey.
        "EVALSHA" | "EVALSHA_RO" => reply.text.truncate("NOSCRIPT No matching script.".len()),
        // Our errors quote only the start of a long key.
        "XPENDING" => reply.text.truncate(128),
        _ => {}
    }
}

fn blank_strings(reply: &mut Frame) {
    if matches!(reply.tag, '$' | ',') {
        reply.text.clear();
    }
    reply.items.iter_mut().for_each(blank_strings);
}

/// Accepts another spelling of the same double where Valkey's is not the shortest, is `-0`, or comes from `ZSCAN`,
/// whose notation depends on the size of the set.
fn reconcile_scores(expected: &Frame, actual: &mut Frame, is_scan: bool) {
    let value = |frame: &Frame| String::from_utf8_lossy(&frame.text).parse::<f64>().ok();
    let may_differ = is_scan || expected.text.len() > 16 || expected.text == b"-0";
    if may_differ && value(expected).is_some() && value(expected) == value(actual) {
        actual.text.clone_from(&expected.text);
    }
    for (expected, actual) in expected.items.iter().zip(&mut actual.items) {
        reconcile_scores(expected, actual, is_scan);
    }
}
