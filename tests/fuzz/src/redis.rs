//! Targets for Redis programs and the RDB codec.

use std::sync::LazyLock;

use bytes::Bytes;
use thermocline_structures::rdb::{self, FileReader};
use thermocline_structures::{Memory, Options, Output, Program, Protocol, lookup, reply_len, run};

const NOW_MS: u64 = 1_700_000_000_000;
const MAX_RECORDS: usize = 1 << 14;

/// The payload of a stream with the ids from 1 to 17,000.
static LONG_STREAM: LazyLock<Bytes> = LazyLock::new(|| {
    let mut database = Database::default();
    for id in 1..=17_000 {
        database.call(&["XADD".into(), "k".into(), id.to_string().into(), "f".into(), "v".into()]);
    }
    database.dump("k").unwrap_or_default()
});

#[derive(Default)]
struct Database {
    runs_v2: bool,
    memory: Memory,
    programs: u64,
    elapsed_ms: u64,
}

impl Database {
    /// Runs one command, and checks that it has one reply and writes only if it may.
    fn call(&mut self, words: &[Bytes]) -> Bytes {
        self.programs += 1;
        let options = Options { is_v3: !self.runs_v2, events: u16::MAX, ..Options::default() };
        let mut program = Program::with_options(Protocol::Resp3, self.programs, 0, &options);
        program.push(words);
        let Ok(effects) = run(&program.encode(), NOW_MS + self.elapsed_ms, &mut self.memory);
        assert!(effects.changes.is_empty() || !program.is_read_only(), "{words:?}");
        self.memory.apply(effects.changes);
        let replies = Output::decode(effects.reply).replies;
        assert_eq!(reply_len(&replies), Some(replies.len()), "{words:?}");
        assert!(!replies.starts_with(b"-ERR the records of this collection are corrupt"), "{words:?}");
        replies
    }

    fn dump(&mut self, key: &'static str) -> Option<Bytes> {
        let reply = self.call(&["DUMP".into(), key.into()]);
        let payload = reply.strip_prefix(b"$")?.splitn(2, |byte| *byte == b'\n').nth(1)?.strip_suffix(b"\r\n")?;
        Some(reply.slice_ref(payload))
    }

    fn restore(&mut self, key: &'static str, payload: Bytes) -> Bytes {
        self.call(&["RESTORE".into(), key.into(), "0".into(), payload, "REPLACE".into()])
    }

    /// Checks that the key `k` survives `DUMP` and `RESTORE`. It compares sizes, because hashes and sets have no order.
    fn check_round_trip(&mut self) {
        let Some(payload) = self.dump("k").filter(|payload| payload.len() < 1 << 18) else { return };
        assert_eq!(self.restore("copy", payload.clone()), "+OK\r\n");
        assert_eq!(self.dump("copy").map(|copy| copy.len()), Some(payload.len()));
    }
}

/// Reads the input as an RDB file, and restores it as the body of a payload.
pub fn rdb(input: &[u8]) {
    if let Ok(mut reader) = FileReader::new(input, NOW_MS) {
        while let Ok(Some(_)) = reader.next_record(&mut |_, _| Ok(())) {}
    }
    // Redis 7.4 and Valkey 9 assign type codes differently.
    for version in [12, 80] {
        let (mut database, payload) = (Database::default(), rdb::seal(input.to_vec(), version));
        if let Some(sources) = rdb::parse_libraries(&payload) {
            assert_eq!(rdb::parse_libraries(&rdb::dump_libraries(&sources)), Some(sources));
        }
        database.restore("k", payload);
        database.check_round_trip();
    }
}

/// Runs the input as the code of a program, and each of its lines as a command. `+++` stands for a value that is too large for a head,
/// and the first `***` for so many words that their collection is packed, or trimmed by its bounds. A first line `STREAM` makes
/// `k` such a stream, and `V2` selects that program version.
pub fn program(input: &[u8]) {
    let (input, mut database) = (Bytes::copy_from_slice(input), Database::default());
    let Ok(_) = run(&input, NOW_MS, &mut Memory::default());
    database.runs_v2 = input.starts_with(b"V2\n");
    if input.starts_with(b"STREAM\n") {
        assert_eq!(database.restore("k", LONG_STREAM.clone()), "+OK\r\n");
    }
    let mut many = (0..20_000).map(|number: u32| Bytes::from(number.to_string()));
    for line in input.split(|byte| *byte == b'\n') {
        let word = |word: &[u8]| if word == b"+++" { vec![b'+'; 9000].into() } else { input.slice_ref(word) };
        let mut words: Vec<Bytes> = line.split(|byte| *byte == b' ').map(word).collect();
        if words.pop_if(|last| *last == "***").is_some() {
            words.extend(&mut many);
        }
        // A script may run for seconds, and XLOAD trusts its items.
        let command = words.first().and_then(|name| lookup(name));
        if command.is_some_and(|command| command.group != "scripting" && command.name != "xload") {
            database.call(&words);
            database.elapsed_ms += 1;
        }
        // `BITOP NOT` can turn one bit into 512 MiB.
        if database.memory.entries.len() > MAX_RECORDS {
            return;
        }
    }
    database.check_round_trip();
}
