//! Scripts run against a host that records their calls.

mod codecs;
mod functions;
mod limits;
mod patterns;
mod sandbox;
mod scripts;

use std::time::Duration;

use bytes::Bytes;

use crate::budget::Limits;
use crate::pool::Pool;
use crate::{Abort, Failure, Host, Invocation, Value};

/// The default limits, but a slow machine cannot reach those on time.
const UNHURRIED: Limits =
    Limits { time: Duration::from_secs(600), load_time: Duration::from_secs(600), ..Limits::DEFAULT };

thread_local! {
    /// The runs of one test share a VM.
    static POOL: Pool = Pool::new(UNHURRIED);
}

#[derive(Default)]
struct Recorder {
    /// The reply to `get`.
    reply: Option<Value>,
    /// `resp3` and `read_only` of each call.
    calls: Vec<(bool, bool)>,
    refuses_long_work: bool,
    long_work: usize,
}

impl Host for Recorder {
    fn call(&mut self, words: &[Bytes], resp3: bool, read_only: bool) -> Result<Value, Abort> {
        self.calls.push((resp3, read_only));
        match &*words[0] {
            b"abort" => Err(Abort),
            b"count" => Ok(Value::Integer(words.len() as i64 - 1)),
            b"echo" => Ok(Value::Bulk(words[1].clone())),
            b"get" => Ok(self.reply.clone().unwrap_or(Value::Null)),
            _ => Ok(Value::Error("WRONGTYPE no".into())),
        }
    }

    fn permits(&mut self, words: &[Bytes]) -> Option<bool> {
        (words[0] == "get").then(|| words[1] == "mine")
    }

    fn before_long_work(&mut self) -> Result<(), Abort> {
        self.long_work += 1;
        if self.refuses_long_work { Err(Abort) } else { Ok(()) }
    }
}

impl Recorder {
    fn run(&mut self, invocation: &Invocation<'_>) -> Result<Value, Failure> {
        POOL.with(|pool| pool.run(invocation, self))
    }
}

fn script(source: &str) -> Invocation<'_> {
    static KEYS: [Bytes; 1] = [Bytes::from_static(b"key")];
    static ARGS: [Bytes; 1] = [Bytes::from_static(b"arg")];
    Invocation { source: source.as_bytes(), function: None, keys: &KEYS, args: &ARGS, seed: 0 }
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.to_owned().into())
}

#[track_caller]
fn eval(source: &str) -> Value {
    Recorder::default().run(&script(source)).expect(source)
}

/// Checks the values of expressions, joined by spaces.
#[track_caller]
fn assert_values(cases: &[(&str, &str)]) {
    const SHOW: &str = "local function show(...)
        local texts = {}
        for i = 1, select('#', ...) do texts[i] = tostring((select(i, ...))) end
        return table.concat(texts, ' ')
    end
    local function hex(bytes) return (bytes:gsub('.', function(byte) return bit.tohex(byte:byte(), 2) end)) end";
    for (expression, expected) in cases {
        assert_eq!(eval(&format!("{SHOW} return show({expression})")), bulk(expected), "{expression}");
    }
}

/// Checks that scripts end with an error that contains a text.
#[track_caller]
fn assert_errors(cases: &[(&str, &str)]) {
    for (source, expected) in cases {
        let reply = eval(source);
        assert!(matches!(&reply, Value::Error(text) if text.contains(expected)), "{source}: {reply:?}");
    }
}
