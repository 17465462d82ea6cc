//! Seeded random programs: invariants that hold for any arguments and any records.

use bytes::Bytes;

use super::{Database, NOW_MS, program, words};
use crate::mix::{Random, hash};
use crate::{Effects, Memory, Program, Protocol, commands, head_of, reply_len, run};

const KEYS: &str = "h s z l k";
const NUMBERS: &str = "0 1 1 2 -1 70 -70 9223372036854775807 -9223372036854775808";
const OTHERS: &str = " m0 m1 m99 1e308 -inf inf (1 [m - + * left right min max before limit count rank rev byscore bylex \
                      withscores weights nx gt ex pxat store alpha match idx";

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len())].clone()
}

fn rounds() -> u64 {
    std::env::var("STRUCTURES_ROUNDS").map_or(40, |rounds| rounds.parse().unwrap())
}

/// Runs every command a few times with random arguments, and checks the contract of [`run`].
fn run_all(random: &mut Random, memory: &mut Memory, now_ms: u64, mut inspect: impl FnMut(&Effects)) {
    let pools = [KEYS, NUMBERS, NUMBERS, OTHERS].map(words);
    for command in commands().filter(|command| !command.needs_v2()).flat_map(|command| [command; 8]) {
        let len = command.arity.unsigned_abs() as usize + if command.arity < 0 { random.below(4) } else { 0 };
        let mut args = vec![Bytes::from(command.name)];
        for at in 1..len {
            let pool = if at <= command.last_key.unsigned_abs() as usize { 0 } else { random.below(pools.len()) };
            args.push(pick(random, &pools[pool]));
        }
        let mut program = Program::new(Protocol::Resp2, random.next());
        program.push(&args);
        let Ok(effects) = run(&program.encode(), now_ms, memory);

        assert_eq!(reply_len(&effects.reply), Some(effects.reply.len()), "{args:?}");
        assert!(effects.changes.is_empty() || !(program.is_read_only() || effects.reply[0] == b'-'), "{args:?}");
        for (key, _) in &effects.changes {
            let head = head_of(key).unwrap_or(key);
            assert!(program.keys().iter().any(|named| named == head), "{args:?} writes an undeclared key");
            assert!(effects.changes.iter().any(|(key, _)| key == head), "{args:?} does not rewrite the head");
        }
        inspect(&effects);
    }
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

#[test]
fn corrupt_and_torn_records_cause_no_panic() {
    let (intact, mut detected) = (databases(), 0);
    for seed in 0..rounds() {
        let random = &mut Random(seed);
        let mut memory = pick(random, &intact);
        let lost_in_four = pick(random, &[0, 1, 4]);
        memory.entries.retain(|key, _| head_of(key).is_none() || random.below(4) >= lost_in_four);
        for (key, entry) in &mut memory.entries {
            if random.below(if head_of(key).is_some() { 100 } else { 2 }) == 0 {
                entry.value = corrupt(random, &entry.value);
                entry.expires_at_ms = pick(random, &[1, u64::MAX]);
            }
        }
        let now_ms = pick(random, &[0, NOW_MS, u64::MAX]);
        run_all(random, &mut memory, now_ms, |effects| {
            detected += usize::from(effects.reply.ends_with(b"incomplete\r\n"))
        });
    }
    assert!(detected > 0);
}

#[test]
fn corrupt_code_causes_no_panic() {
    let (code, random) = (program(0, "SET k 1; ZADD z 1 a; GET k").encode(), &mut Random(0));
    let replies = (0..2000).map(|_| run(&corrupt(random, &code), NOW_MS, &mut Memory::default()).unwrap().reply);
    assert!(replies.filter(|reply| reply.starts_with(b"-ERR the program is malformed")).count() > 500);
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
