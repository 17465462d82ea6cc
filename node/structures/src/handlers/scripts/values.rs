//! Converts between replies and the values of scripts.

use thermocline_lua::Value;

use crate::Reply;
use crate::number::format_double;

/// A command's reply, in the shape that the script's protocol gives it.
pub(super) fn from_reply(reply: Reply, resp3: bool) -> Value {
    let convert = |reply| from_reply(reply, resp3);
    let both = |(first, second)| [convert(first), convert(second)];
    match reply {
        Reply::Status(text) => Value::Status(text.to_owned()),
        Reply::Text(text) => Value::Status(text),
        Reply::Error(text) => Value::Error(text),
        Reply::Integer(value) => Value::Integer(value),
        Reply::Bulk(value) | Reply::Verbatim(value) => Value::Bulk(value),
        Reply::Null | Reply::NullArray => Value::Null,
        Reply::Bool(value) if resp3 => Value::Bool(value),
        Reply::Bool(value) => Value::Integer(value.into()),
        Reply::Double(value) if resp3 => Value::Double(value),
        Reply::Double(value) => Value::Bulk(format_double(value).into()),
        Reply::Set(items) if resp3 => Value::Set(items.into_iter().map(convert).collect()),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            Value::Array(items.into_iter().map(convert).collect())
        }
        Reply::Map(pairs) if resp3 => Value::Map(pairs.into_iter().map(|pair| both(pair).into()).collect()),
        Reply::Pairs(pairs) if resp3 => {
            Value::Array(pairs.into_iter().map(|pair| Value::Array(both(pair).into())).collect())
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) => Value::Array(pairs.into_iter().flat_map(both).collect()),
    }
}

pub(super) fn to_reply(value: Value) -> Reply {
    match value {
        Value::Null => Reply::Null,
        Value::Bool(value) => Reply::Bool(value),
        Value::Integer(value) => Reply::Integer(value),
        Value::Double(value) => Reply::Double(value),
        Value::Bulk(value) => Reply::Bulk(value),
        Value::Status(text) => Reply::Text(text),
        Value::Error(text) => Reply::Error(text),
        Value::Array(items) => Reply::Array(items.into_iter().map(to_reply).collect()),
        Value::Set(items) => Reply::Set(items.into_iter().map(to_reply).collect()),
        Value::Map(pairs) => {
            Reply::Map(pairs.into_iter().map(|(key, value)| (to_reply(key), to_reply(value))).collect())
        }
    }
}
