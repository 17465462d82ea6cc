use super::fuzz::parse_all;
use super::*;

#[path = "../../../../tests/fuzz/src/replay.rs"]
mod replay;

fn command(words: &[&'static str]) -> Request {
    Ok(words.iter().copied().map(Bytes::from).collect())
}

#[test]
fn arrays_and_inline_commands_parse_and_empty_ones_are_ignored() {
    let input = b"*2\r\n$4\r\na\r\nb\r\n$0\r\n\r\n*0\r\n*-1\r\n\r\n set  \"a \\x41\\n\" 'it\\'s\\n' \"\"\n";
    let expected = vec![command(&["a\r\nb", ""]), command(&["set", "a A\n", "it's\\n", ""])];
    for chunk in 1..=input.len() {
        assert_eq!(parse_all(input, chunk), (expected.clone(), None));
    }
}

#[test]
fn malformed_input_is_named() {
    for (input, reason) in [
        ("*x\r\n", "invalid multibulk length"),
        ("*99999999999\r\n", "invalid multibulk length"),
        ("*1\r\n*1\r\n", "expected '$'"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("*1\r\n$999999999999\r\n", "invalid bulk length"),
        ("*1\r\n$1\r\nab\r\n", "expected CRLF after a bulk string"),
        ("get \"a\"b\n", "unbalanced quotes in request"),
        ("get 'a\n", "unbalanced quotes in request"),
        ("POST / HTTP/1.1\r\n", "this port serves the Redis protocol, not HTTP"),
        (&"a".repeat(MAX_INLINE_BYTES + 1), "too big inline request"),
    ] {
        assert_eq!(parse_all(input.as_bytes(), 100), (Vec::new(), Some(Malformed(reason))));
    }
}

#[test]
fn an_oversized_command_is_skipped_and_the_next_one_parses() {
    let bulk = |length: usize| format!("${length}\r\n{}\r\n", "v".repeat(length));
    for (count, length, error) in [
        (1, MAX_ARGUMENT_BYTES + 1, "ERR an argument exceeds the limit of 8 MiB"),
        (5, MAX_ARGUMENT_BYTES, "ERR the command exceeds the limit of 32 MiB"),
    ] {
        let input = format!("*{count}\r\n{}PING\n", bulk(length).repeat(count));
        assert_eq!(parse_all(input.as_bytes(), 1 << 16), (vec![Err(Error::fixed(error)), command(&["PING"])], None));
    }
}

#[test]
fn a_client_holds_no_large_argument_before_its_login() {
    let mut parser = Parser { is_restricted: true, ..Parser::default() };
    assert_eq!(parser.parse(&mut b"*1\r\n$100000\r\nabc".as_slice()), Ok(None));
    assert_eq!((parser.held_bytes(), parser.argument.capacity()), (0, 0));
}

#[test]
fn an_edited_request_is_refused_or_round_trips() {
    replay::check("redis-request", fuzz::request);
}
