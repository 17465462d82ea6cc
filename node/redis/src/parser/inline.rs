//! Splits an inline command into words, with the quoting rules of `redis-cli`. Pure.

use bytes::Bytes;

use super::Malformed;

const UNBALANCED: Malformed = Malformed("unbalanced quotes in request");

pub(super) fn split(line: &[u8]) -> Result<Vec<Bytes>, Malformed> {
    let (mut words, mut rest) = (Vec::<Bytes>::new(), line.trim_ascii());
    while !rest.is_empty() {
        let mut word = Vec::new();
        rest = read_word(rest, &mut word)?.trim_ascii_start();
        words.push(word.into());
    }
    // A web page can make a browser send an HTTP request to this port. Its body must not run as commands.
    if words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")) {
        return Err(Malformed("this port serves the Redis protocol, not HTTP"));
    }
    Ok(words)
}

/// Returns the input after the word.
fn read_word<'a>(mut input: &'a [u8], word: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    loop {
        match input {
            [quote @ (b'"' | b'\''), rest @ ..] => return read_quoted(rest, *quote, word),
            [byte, rest @ ..] if !byte.is_ascii_whitespace() => {
                word.push(*byte);
                input = rest;
            }
            _ => return Ok(input),
        }
    }
}

fn read_quoted<'a>(mut input: &'a [u8], quote: u8, word: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    loop {
        let (byte, rest) = match input {
            [] => return Err(UNBALANCED),
            [b'\\', escaped, rest @ ..] if quote == b'"' || *escaped == quote => unescape(*escaped, rest),
            [byte, rest @ ..] if *byte == quote => {
                return rest.first().is_none_or(u8::is_ascii_whitespace).then_some(rest).ok_or(UNBALANCED);
            }
            [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        input = rest;
    }
}

fn unescape(escaped: u8, input: &[u8]) -> (u8, &[u8]) {
    if let (b'x', [high, low, rest @ ..]) = (escaped, input)
        && let [Some(high), Some(low)] = [high, low].map(|digit| char::from(*digit).to_digit(16))
    {
        return ((high * 16 + low) as u8, rest);
    }
    let byte = match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    };
    (byte, input)
}
