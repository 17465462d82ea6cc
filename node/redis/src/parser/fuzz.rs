//! The fuzz target of the parser.
#![cfg(any(test, fuzzing))]

use thermocline_structures::{Protocol, Reply};

use super::{MAX_COMMAND_BYTES, Malformed, Parser, Request};

/// The result does not depend on how the input is cut into reads, and every command round-trips.
pub fn request(input: &[u8]) {
    let whole = parse_all(input, usize::MAX);
    for chunk in [1, 7] {
        assert_eq!(parse_all(input, chunk), whole);
    }
    for command in whole.0.into_iter().flatten() {
        let mut encoded = Vec::new();
        Reply::Array(command.iter().cloned().map(Reply::Bulk).collect()).encode(Protocol::Resp2, &mut encoded);
        assert_eq!(parse_all(&encoded, usize::MAX), (vec![Ok(command)], None));
    }
}

pub(super) fn parse_all(input: &[u8], chunk: usize) -> (Vec<Request>, Option<Malformed>) {
    let (mut parser, mut requests) = (Parser::default(), Vec::new());
    for mut part in input.chunks(chunk) {
        while !part.is_empty() {
            match parser.parse(&mut part) {
                Ok(request) => requests.extend(request),
                Err(malformed) => return (requests, Some(malformed)),
            }
            assert!(parser.held_bytes() <= MAX_COMMAND_BYTES);
        }
    }
    (requests, None)
}
