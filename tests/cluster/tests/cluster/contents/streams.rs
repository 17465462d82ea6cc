//! Streams in the model. Scripts keep a consumer group's pending entries equal to the entries.

use redis::{Cmd, Connection, RedisResult, cmd};

use super::{Item, Type, Value, bytes, text};

const ADD: &str = "
    for i = 1, #ARGV, 2 do redis.call('XADD', KEYS[1], '*', ARGV[i], ARGV[i + 1]) end
    redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0)
    redis.call('XREADGROUP', 'GROUP', 'group', 'consumer', 'STREAMS', KEYS[1], '>')";
const REMOVE_FIRST: &str = "
    local id = redis.call('XRANGE', KEYS[1], '-', '+', 'COUNT', 1)[1][1]
    redis.call('XACK', KEYS[1], 'group', id)
    redis.call('XDEL', KEYS[1], id)";

pub(super) fn add(key: &str, items: &[Item]) -> Cmd {
    let items: Vec<_> = items.iter().map(|(field, value)| (bytes(field), bytes(value))).collect();
    cmd("EVAL").arg((ADD, 1, key, items)).clone()
}

pub(super) fn remove_first(key: &str) -> Cmd {
    cmd("EVAL").arg((REMOVE_FIRST, 1, key)).clone()
}

/// The stream, and whether its length and pending entries agree with its entries.
pub(super) fn read(redis: &mut Connection, key: &str) -> RedisResult<(Value, bool)> {
    let entries: Vec<(String, Vec<Vec<u8>>)> = cmd("XRANGE").arg((key, "-", "+")).query(redis)?;
    let pending: Vec<(String, String, u64, u64)> =
        cmd("XPENDING").arg((key, "group", "-", "+", 10_000)).query(redis)?;
    let is_consistent = cmd("XLEN").arg(key).query::<usize>(redis)? == entries.len()
        && pending.iter().map(|(id, ..)| id).eq(entries.iter().map(|(id, _)| id));
    let items = entries.iter().map(|(_, words)| (text(&words[0]), text(&words[1])));
    Ok((Value::Collection(Type::Stream, items.collect()), is_consistent))
}
