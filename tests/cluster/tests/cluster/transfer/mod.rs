//! Export, import and restore, with every kind of record.

pub(crate) mod files;
mod restore;
mod sorted;

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::Result;
use redis::{Connection, Value, cmd};

/// A command whose words have no spaces.
pub(crate) fn command(line: &str) -> redis::Cmd {
    let mut command = redis::Cmd::new();
    command.arg(line.split(' ').collect::<Vec<_>>());
    command
}

/// Adds `count` elements to a collection. `#` in `element` stands for each one's number.
pub(crate) fn fill(redis: &mut Connection, adding: &str, element: &str, count: usize) -> Result<()> {
    for first in (0..count).step_by(5000) {
        let elements = (first..count.min(first + 5000)).map(|number| element.replace('#', &number.to_string()));
        command(&format!("{adding} {}", elements.collect::<Vec<_>>().join(" "))).exec(redis)?;
    }
    Ok(())
}

/// The type, the expiry time and the content of each key.
type Contents = BTreeMap<Vec<u8>, (String, i64, Vec<Vec<u8>>)>;

fn contents(redis: &mut Connection) -> Result<Contents> {
    let mut contents = Contents::new();
    for key in cmd("KEYS").arg("*").query::<Vec<Vec<u8>>>(redis)? {
        let of: String = cmd("TYPE").arg(&key).query(redis)?;
        let (read, arguments): (_, &[&str]) = match of.as_str() {
            "string" => ("MGET", &[]),
            "hash" => ("HGETALL", &[]),
            "set" => ("SMEMBERS", &[]),
            "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
            _ => ("LRANGE", &["0", "-1"]),
        };
        let replies: Vec<Value> = cmd(read).arg(&key).arg(arguments).query(redis)?;
        let content = replies.into_iter().map(redis::from_redis_value).collect::<Result<_, _>>()?;
        let expiry = cmd("PEXPIRETIME").arg(&key).query(redis)?;
        contents.insert(key, (of, expiry, content));
    }
    Ok(contents)
}

#[track_caller]
fn assert_same(actual: &Contents, expected: &Contents) {
    for key in actual.keys().chain(expected.keys()) {
        let brief = |all: &Contents| all.get(key).map(|(of, expiry, content)| (of.clone(), *expiry, content.len()));
        let (found, wanted) = (brief(actual), brief(expected));
        assert!(actual.get(key) == expected.get(key), "{} differs: {found:?}, not {wanted:?}", key.escape_ascii());
    }
}

#[derive(Debug)]
struct Ran {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn run(command: &mut Command) -> Result<Ran> {
    let output = command.output()?;
    let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    Ok(Ran { code: output.status.code(), stdout, stderr })
}
