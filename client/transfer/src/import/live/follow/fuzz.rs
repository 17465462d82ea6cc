//! The fuzz target for what a primary sends.

use super::{
    protocol::{Command, Decoder, Framing, Resync},
    round::{Capacity, Round},
    scope::Scope,
    translate::{Step, translate},
};

const NOW_MS: u64 = 1_000_000;

/// A stream decodes the same for any size of reads, and each write that it translates to is scheduled once.
pub fn replication_stream(input: &[u8]) {
    let line = String::from_utf8_lossy(input);
    drop((Resync::parse(line.trim_end()), Framing::parse(line.trim_end())));

    let whole = decode(input, input.len().max(1));
    assert_eq!(decode(input, 1), whole);
    for selected in [None, Some((1, 2))] {
        let (scope, mut round, mut writes) = (Scope { prefix: "p:".into(), selected }, Round::default(), 0_usize);
        for (commands, _) in &whole.transactions {
            for step in commands.iter().flat_map(|command| translate(&scope, command, NOW_MS).unwrap_or_default()) {
                if let Step::Run(write) = step {
                    round.push(write);
                    writes += 1;
                }
            }
            round.end_transaction();
        }
        let lanes = round.schedule(Capacity { lanes: 2, block_writes: 3 });
        assert_eq!(lanes.iter().flatten().flatten().count(), writes);
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Decoded {
    /// Each with the offset after it.
    transactions: Vec<(Vec<Command>, u64)>,
    error: Option<String>,
}

fn decode(input: &[u8], chunk_bytes: usize) -> Decoded {
    let (mut decoder, mut decoded) = (Decoder::new(0), Decoded::default());
    for chunk in input.chunks(chunk_bytes) {
        decoder.extend(chunk);
        while let Some(next) = decoder.next_transaction().transpose() {
            match next {
                Ok(commands) => decoded.transactions.push((commands, decoder.offset())),
                Err(error) => return Decoded { error: Some(error.to_string()), ..decoded },
            }
        }
    }
    decoded
}
