//! Seeded random programs: invariants that hold for any arguments and any records.

use bytes::Bytes;

use super::samples::{SAMPLES, SETUP};
use super::{Database, NOW_MS, program, words};
use crate::mix::{Random, hash};
use crate::{
    Answer, Command, DeadlineRules, Effects, Grant, Memory, Options, Output, Program, Protocol, commands, head_of,
    reply_len, run,
};

const KEYS: &str = "h s z l k";
const NUMBERS: &str = "0 1 1 2 -1 70 -70 9223372036854775807 -9223372036854775808";
const OTHERS: &str = " m0 m1 m99 1e308 -inf inf (1 [m - + * left right min max before limit count rank rev byscore bylex \
                      withscores weights nx gt ex pxat store alpha match idx";
const V2_WORDS: &str =
    "x p o d $ > 0-0 18446744073709551615-18446744073709551615 (18446744073709551615 4294967295 180 nan";

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len())].clone()
}

fn rounds() -> u64 {
    std::env::var("STRUCTURES_ROUNDS").map_or(40, |rounds| rounds.parse().unwrap())
}

fn random_call(random: &mut Random, command: &Command, pools: &[Vec<Bytes>]) -> Vec<Bytes> {
    let len = command.arity.unsigned_abs() as usize + if command.arity < 0 { random.below(4) } else { 0 };
    let mut args = vec![Bytes::from(command.name)];
    for at in 1..len {
        let pool = if at <= command.last_key.unsigned_abs() as usize { 0 } else { random.below(pools.len()) };
        args.push(pick(random, &pools[pool]));
    }
    args
}

/// Runs one command, and checks the contract of [`run`].
fn run_checked(mut program: Program, args: &[Bytes], now_ms: u64, memory: &mut Memory) -> Effects {
    program.push(args);
    let Ok(effects) = run(&program.encode(), now_ms, memory);
    let Output { replies, question, .. } = Output::decode(effects.reply.clone());
    assert_eq!(reply_len(&replies), question.is_none().then_some(replies.len()), "{args:?}");
    assert!(effects.changes.is_empty() || !(program.is_read_only() || replies[0] == b'-'), "{args:?}");
    for (key, _) in &effects.changes {
        let head = head_of(key).unwrap_or(key);
        assert!(program.keys().iter().any(|named| named == head), "{args:?} writes an undeclared key");
        assert!(effects.changes.iter().any(|(key, _)| key == head), "{args:?} does not rewrite the head");
    }
    effects
}

/// Runs every command of version 1 a few times with random arguments.
fn run_all(random: &mut Random, memory: &mut Memory, now_ms: u64, mut inspect: impl FnMut(&Effects)) {
    let pools = [KEYS, NUMBERS, NUMBERS, OTHERS].map(words);
    for command in commands().filter(|command| !command.needs_v2()).flat_map(|command| [command; 8]) {
        let args = random_call(random, command, &pools);
        inspect(&run_checked(Program::new(Protocol::Resp2, random.next()), &args, now_ms, memory));
    }
}

/// Every command with random arguments, and every sample with up to two words replaced or its end cut off.
fn v2_calls(random: &mut Random, payload: &Bytes) -> Vec<Vec<Bytes>> {
    let pools = [&format!("{KEYS} x p o {}", "n".repeat(3000)), NUMBERS, NUMBERS, OTHERS, V2_WORDS].map(words);
    let mut calls: Vec<_> = commands().chain(commands()).map(|command| random_call(random, command, &pools)).collect();
    for (sample, mutations) in SAMPLES.lines().flat_map(|sample| [0, 1, 1, 1, 2, 2].map(|count| (sample, count))) {
        let mut call: Vec<_> =
            words(sample).into_iter().map(|word| if word == "PAYLOAD" { payload.clone() } else { word }).collect();
        for _ in 0..mutations {
            let at = 1 + random.below(call.len() - 1);
            match pools.get(random.below(pools.len() + 1)) {
                Some(pool) => call[at] = pick(random, pool),
                None => call.truncate(at + 1),
            }
        }
        calls.push(call);
    }
    calls
}

/// Values of all types in database 1, with all notifications enabled.
fn v2_database(len: usize) -> Database {
    let options = Options { database: 1, events: u16::MAX, is_v3: true, ..Options::default() };
    let mut database = Database { options, ..Database::default() }.fill(len);
    let entries: String = (1..=len).map(|n| format!("XADD x {n}-1 f v; ")).collect();
    assert!(!database.call(&format!("SET k 10 EX 100; {entries}{SETUP}")).contains("ERR"));
    database
}

fn dump(database: &mut Database, key: &str) -> Bytes {
    database.call_words(&["DUMP", key]);
    let reply = &database.output.replies;
    reply.slice(reply.iter().position(|byte| *byte == b'\n').unwrap() + 1..reply.len() - 2)
}

fn databases() -> [Memory; 2] {
    [3, 130].map(|len| {
        let mut database = Database::v1().fill(len);
        database.call("SET k 10 EX 100");
        database.memory
    })
}

fn corrupt(random: &mut Random, bytes: &[u8]) -> Bytes {
    let (mut bytes, at) = (bytes.to_vec(), random.below(bytes.len()));
    match random.below(4) {
        0 => bytes.truncate(at),
        1 => bytes[at..].fill(pick(random, &[0, 0xff])),
        _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte = random.next() as u8),
    }
    bytes.into()
}

fn damage(random: &mut Random, memory: &mut Memory) {
    let lost_in_four = pick(random, &[0, 1, 4]);
    memory.entries.retain(|key, _| head_of(key).is_none() || random.below(4) >= lost_in_four);
    for (key, entry) in &mut memory.entries {
        if random.below(if head_of(key).is_some() { 100 } else { 2 }) == 0 {
            entry.value = corrupt(random, &entry.value);
            entry.expires_at_ms = pick(random, &[1, u64::MAX]);
        }
    }
}

#[test]
fn every_command_of_version_2_has_a_sample() {
    for command in commands().filter(|command| command.needs_v2()) {
        assert!(SAMPLES.lines().any(|sample| words(sample)[0] == command.name), "{}", command.name);
    }
}

#[test]
fn version_2_keeps_the_contract_on_any_arguments_and_records() {
    let intact = [3, 130].map(v2_database);
    for seed in 0..rounds() {
        let (random, is_damaged) = (&mut Random(seed), seed % 2 == 1);
        let mut database = pick(random, &intact);
        let payload = dump(&mut database, pick(random, &["h", "s", "z", "l", "k", "x"]));
        if is_damaged {
            damage(random, &mut database.memory);
        }
        database.protocol = pick(random, &[Protocol::Resp2, Protocol::Resp3]);
        let now_ms = pick(random, &[0, NOW_MS, u64::MAX]);
        for call in v2_calls(random, &payload) {
            let effects = run_checked(database.program(), &call, now_ms, &mut database.memory);
            assert!(is_damaged || !effects.reply.ends_with(b"incomplete\r\n"), "seed {seed}: {call:?}");
            // Later commands meet extreme ids and counters, while most values keep their types.
            if random.below(if call[0].starts_with(b"x") { 4 } else { 32 }) == 0 {
                database.memory.apply(effects.changes);
            }
        }
    }
}

#[test]
fn corrupt_and_torn_records_cause_no_panic() {
    let (intact, mut detected) = (databases(), 0);
    for seed in 0..rounds() {
        let random = &mut Random(seed);
        let mut memory = pick(random, &intact);
        damage(random, &mut memory);
        let now_ms = pick(random, &[0, NOW_MS, u64::MAX]);
        run_all(random, &mut memory, now_ms, |effects| {
            detected += usize::from(effects.reply.ends_with(b"incomplete\r\n"))
        });
    }
    assert!(detected > 0);
}

#[test]
fn corrupt_code_causes_no_panic() {
    let options =
        Options { grants: Some(vec![Grant::default()]), answers: vec![Answer::default()], ..Options::default() };
    let mut v2 = Program::with_options(Protocol::Resp2, 0, 0, &options);
    v2.select(1);
    for line in ["SETEX k 1 v", "EVAL return 0", "EVAL return 0"] {
        v2.push(&words(line));
    }
    let rules = DeadlineRules { ttl_origin_ms: Some(1), refused: Some((1..=2, "no".to_owned())) };
    for code in [program(0, "SET k 1; ZADD z 1 a; GET k").encode(), rules.apply(v2.encode())] {
        let random = &mut Random(0);
        let replies = (0..2000).map(|_| run(&corrupt(random, &code), NOW_MS, &mut Memory::default()).unwrap().reply);
        assert!(replies.filter(|reply| reply.starts_with(b"-ERR the program is malformed")).count() > 500);
    }
}

/// During a rolling upgrade, two builds apply the same log. If this digest changes for existing commands, replicas
/// would diverge: the change needs a new program version.
#[test]
fn the_changes_of_version_1_are_fixed() {
    let (mut databases, mut digest) = (databases(), 0u64);
    let mut absorb = |bytes: &[u8]| digest = digest.rotate_left(1) ^ hash(bytes);
    for seed in 0..20 {
        run_all(&mut Random(seed), &mut databases[seed as usize % 2], NOW_MS, |effects| {
            for (key, entry) in &effects.changes {
                absorb(key);
                if let Some(entry) = entry {
                    absorb(&entry.value);
                    absorb(&entry.expires_at_ms.to_be_bytes());
                }
            }
        });
    }
    assert_eq!(digest, 0x8a1b_83a4_d2c6_f7de);
}
