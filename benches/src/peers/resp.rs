//! Encodes Redis requests and checks their replies, without I/O.
//!
//! The clients share the servers' CPUs, so this reuses its buffers and compares values in place, which a client library does not.

use std::collections::VecDeque;

use anyhow::{Context, bail};
use rand::{Rng, RngExt};

use super::workload::{Command, HASH, STRING, Values, key};

const FIELD: &[u8] = b"f";
const RATE_LIMITER: &[u8] =
    b"local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n";

/// Error replies, and replies with a missing or wrong value.
#[derive(Debug, Default, Clone)]
pub struct Failures {
    pub count: u64,
    pub first: Option<String>,
}

impl Failures {
    pub fn record(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(describe);
    }

    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.first = self.first.take().or(other.first);
    }
}

#[derive(Debug, Clone, Copy)]
enum Expected {
    Status,
    /// The value of this record.
    Value(u64),
    Integer,
    /// The same integer as the one before.
    SameInteger,
    /// The header of an array. Its elements are expected next.
    Array(usize),
}

/// One round trip of a connection.
#[derive(Default)]
pub struct Exchange {
    request: Vec<u8>,
    expected: VecDeque<Expected>,
    last_integer: i64,
}

impl Exchange {
    /// Starts a round trip, and returns the bytes to send.
    pub fn begin(&mut self, command: Command, records: &[u64], values: &Values, random: &mut impl Rng) -> &[u8] {
        self.request.clear();
        match command {
            Command::MGet => self.open(b"MGET", records.len(), Expected::Array(records.len())),
            Command::MSet => self.open(b"MSET", 2 * records.len(), Expected::Status),
            _ => {}
        }
        for &record in records {
            let kind = if matches!(command, Command::HGet | Command::HSet) { HASH } else { STRING };
            // Counters spread over the shards as strings do, but must not be among the filled records.
            let record = if command == Command::RateLimit { !record } else { record };
            let (key, value, stored) = (&key(kind, record), values.of(record), Expected::Value(record));
            match command {
                Command::Mixed if random.random_ratio(19, 20) => self.command(b"GET", &[key], stored),
                Command::Get | Command::GrpcGet | Command::GrpcBatchGet => self.command(b"GET", &[key], stored),
                Command::Set | Command::Mixed => self.command(b"SET", &[key, value], Expected::Status),
                Command::GetSet => self.command(b"GETSET", &[key, value], stored),
                Command::HGet => self.command(b"HGET", &[key, FIELD], stored),
                Command::HSet => self.command(b"HSET", &[key, FIELD, value], Expected::Integer),
                Command::RateLimit => self.command(b"EVAL", &[RATE_LIMITER, b"1", key], Expected::Integer),
                Command::MGet => {
                    self.arguments(&[key]);
                    self.expected.push_back(stored);
                }
                Command::MSet => self.arguments(&[key, value]),
                Command::IncrementBoth(counters) => {
                    self.command(b"MULTI", &[], Expected::Status);
                    for counter in counters {
                        self.command(b"INCR", &[counter.as_bytes()], Expected::Status);
                    }
                    self.command(b"EXEC", &[], Expected::Array(2));
                    self.expected.extend([Expected::Integer, Expected::SameInteger]);
                }
            }
        }
        &self.request
    }

    pub fn is_complete(&self) -> bool {
        self.expected.is_empty()
    }

    /// Checks the complete replies at the start of `input`, and returns their length.
    pub fn check(&mut self, input: &[u8], values: &Values, failures: &mut Failures) -> anyhow::Result<usize> {
        let mut rest = input;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let (line, mut after) = rest.split_at(end + 1);
            let text = || String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
            let number = str::from_utf8(line[1..].trim_ascii_end()).ok().and_then(|digits| digits.parse::<i64>().ok());
            let (length, mut value) = (number.and_then(|number| usize::try_from(number).ok()), None);
            if let (b'$', Some(length)) = (line[0], length) {
                let Some((body, following)) = after.split_at_checked(length + 2) else { break };
                (value, after) = (Some(&body[..length]), following);
            }
            let expected = self.expected.pop_front().with_context(|| format!("no request for the reply {}", text()))?;
            let is_right = match (line[0], expected) {
                (b'+', Expected::Status) | (b':', Expected::Integer) => true,
                (b':', Expected::SameInteger) => number == Some(self.last_integer),
                (b'$', Expected::Value(record)) => value == Some(values.of(record)),
                (b'*', Expected::Array(elements)) if length == Some(elements) => true,
                (b'*', _) if length.is_some() => bail!("expected {expected:?}, and got {}", text()),
                (_, Expected::Array(elements)) => {
                    self.expected.drain(..elements);
                    false
                }
                _ => false,
            };
            if !is_right {
                failures.record(|| format!("expected {expected:?}, and got {}", text()));
            }
            (self.last_integer, rest) = (number.unwrap_or_default(), after);
        }
        Ok(input.len() - rest.len())
    }

    fn command(&mut self, name: &[u8], arguments: &[&[u8]], reply: Expected) {
        self.open(name, arguments.len(), reply);
        self.arguments(arguments);
    }

    fn open(&mut self, name: &[u8], arguments: usize, reply: Expected) {
        self.header(b'*', 1 + arguments);
        self.arguments(&[name]);
        self.expected.push_back(reply);
    }

    fn arguments(&mut self, arguments: &[&[u8]]) {
        for argument in arguments {
            self.header(b'$', argument.len());
            self.request.extend_from_slice(argument);
            self.request.extend_from_slice(b"\r\n");
        }
    }

    fn header(&mut self, marker: u8, length: usize) {
        let digit = |place| b'0' + (length / 10usize.pow(place) % 10) as u8;
        self.request.push(marker);
        self.request.extend((0..=length.max(1).ilog10()).rev().map(digit));
        self.request.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn values() -> Values {
        Values::new(4096, 1)
    }

    fn bulk(record: u64) -> Vec<u8> {
        [b"$1000\r\n", values().of(record), b"\r\n"].concat()
    }

    /// The failures in replies that arrive byte by byte.
    fn failures(command: Command, records: &[u64], replies: &[&[u8]]) -> u64 {
        let (mut exchange, mut failures, mut input) = (Exchange::default(), Failures::default(), Vec::new());
        let values = values();
        exchange.begin(command, records, &values, &mut ChaCha8Rng::seed_from_u64(1));
        for byte in replies.concat() {
            assert!(!exchange.is_complete());
            input.push(byte);
            input.drain(..exchange.check(&input, &values, &mut failures).unwrap());
        }
        assert!(exchange.is_complete() && input.is_empty());
        failures.count
    }

    #[test]
    fn errors_and_missing_or_wrong_values_are_failures() {
        assert_eq!(failures(Command::MGet, &[1, 2], &[b"*2\r\n", &bulk(1), &bulk(2)]), 0);
        assert_eq!(failures(Command::MGet, &[1, 2], &[b"-TRYAGAIN\r\n"]), 1);
        assert_eq!(failures(Command::Get, &[1, 2, 3, 4], &[&bulk(2), b"$-1\r\n-ERR\r\n", &bulk(4)]), 3);
    }

    #[test]
    fn a_torn_or_aborted_transaction_is_a_failure() {
        let with = |exec| failures(Command::IncrementBoth(["a", "z"]), &[0], &[b"+OK\r\n+QUEUED\r\n+QUEUED\r\n", exec]);
        assert_eq!([with(b"*2\r\n:7\r\n:7\r\n"), with(b"*2\r\n:7\r\n:8\r\n"), with(b"*-1\r\n")], [0, 1, 1]);
    }
}
