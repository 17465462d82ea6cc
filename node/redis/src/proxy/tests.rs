//! The router, with a cache that no feed refreshes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use thermocline_structures::{Memory, Program, run};

use super::*;
use crate::Checkpoint;

/// Its entries date from time zero.
struct Frozen(Mutex<BTreeMap<Bytes, Entry>>);

impl Cache for Frozen {
    fn now(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn get(&self, key: &Bytes, since: Duration) -> Option<Cached> {
        let entry = self.0.lock().get(key).filter(|_| since.is_zero())?.clone();
        Some(Cached { ttl_ms: entry.expires_at_ms.min(7000), entry: Some(entry) })
    }

    fn count(&self, _: &Bytes, _: bool) {}

    fn invalidate(&self, keys: Vec<Bytes>) {
        self.0.lock().retain(|key, _| !keys.contains(key));
    }
}

struct Client {
    router: Router,
    forwarded: u64,
}

impl Client {
    fn new() -> Self {
        let (mut records, mut program) = (Memory::default(), Program::new(Protocol::Resp2, 1));
        let (long, large) = (format!("RPUSH long{}", " x".repeat(200)), format!("SET large {}", "x".repeat(40_000)));
        for command in ["MSET a 1 b 2", "SETEX brief 60 3", "HSET hash f v", long.as_str(), large.as_str()] {
            program.push(&Vec::from_iter(command.split(' ').map(|word| Bytes::from(word.to_owned()))));
        }
        let effects = run(&program.encode(), 1000, &mut records).unwrap();
        records.apply(effects.changes);
        let router = Router::new(Arc::new(Frozen(Mutex::new(records.entries))), &Pool::new(0));
        let mut client = Self { router, forwarded: 0 };
        client.reply("", &[""]);
        client
    }

    /// Returns the bytes for the client and for the session.
    fn send(&mut self, input: &str) -> [String; 2] {
        self.router.input.extend_from_slice(input.as_bytes());
        self.router.route();
        let (output, outbound) = (self.router.output.to_vec(), std::mem::take(&mut self.router.outbound));
        self.router.mark_sent(output.len());
        self.forwarded += outbound.len() as u64;
        [output, outbound].map(|bytes| String::from_utf8(bytes).unwrap())
    }

    /// The session answers all commands.
    fn reply(&mut self, data: &str, readable: &[&'static str]) -> [String; 2] {
        let readable = readable.iter().copied().map(Bytes::from).collect();
        let checkpoint = Some(Checkpoint { received_bytes: self.forwarded, readable, ..Checkpoint::default() });
        self.router.receive(Relayed { data: data.into(), checkpoint, ..Relayed::default() });
        self.send("")
    }

    #[track_caller]
    fn forwards(&mut self, input: &str) {
        assert_eq!(self.send(input), ["", input]);
    }
}

#[test]
fn the_cache_answers_what_its_records_and_memory_suffice_for() {
    let mut client = Client::new();
    assert_eq!(client.send("HGET hash f\nTTL brief\nLLEN long\nGE"), ["$1\r\nv\r\n:7\r\n:200\r\n", ""]);
    assert_eq!(client.send("T a\n"), ["$1\r\n1\r\n", ""]);
    for command in ["LINDEX long 5\n", "MGET a other\n", "GET large\n", "HRANDFIELD hash -9\n", "GET\n", "*x\r\n"] {
        Client::new().forwards(command);
    }
}

#[test]
fn a_pipeline_is_forwarded_at_once_and_its_last_hits_wait_for_their_turn() {
    let mut client = Client::new();
    assert_eq!(client.send("GET a\nINCR x\nGET a\nINCR x\nGET b\n"), ["$1\r\n1\r\n", "INCR x\nGET a\nINCR x\n"]);
    assert_eq!(client.reply("replies", &[""]), ["replies$1\r\n2\r\n", ""]);
}

#[test]
fn a_held_read_obeys_the_state_after_the_commands_before_it() {
    let mut client = Client::new();
    assert_eq!(client.send("AUTH other secret\nGET a\nGET b\n"), ["", "AUTH other secret\n"]);
    assert_eq!(client.reply("", &["a"]), ["$1\r\n1\r\n", "GET b\n"]);
}

#[test]
fn a_write_hides_the_entries_that_may_lack_it() {
    let any_key = ["EVAL script 0\n", "FLUSHDB\n", "COPY x y DB 1\n", "SELECT 1\nDEL x\n", "NEWER x\n"];
    for write in any_key.into_iter().chain(["DEL a\n", "SORT x STORE a\n"]) {
        let mut client = Client::new();
        client.forwards(&format!("{write}GET a\n"));
        client.reply("", &[""]);
        assert_eq!(client.send("GET b\n")[0].is_empty(), any_key.contains(&write), "{write}");
        client.forwards("GET a\n");
    }
}

#[test]
fn large_commands_and_long_pipelines_are_not_kept() {
    let mut client = Client::new();
    client.forwards("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$50000\r\n");
    (0..5).for_each(|_| client.forwards(&"x".repeat(10_000)));
    client.forwards("\r\n");
    client.reply("", &[""]);
    client.forwards("GET a\n");

    let [_, forwarded] = Client::new().send(&format!("BLPOP x 0\n{}", "GET a\n".repeat(1000)));
    assert!(forwarded.lines().count() > 700, "{forwarded}");
}
