//! Divides a read-only program into parts that run in different places, and merges their replies.
//!
//! Reads do not affect each other, so the parts give the result of the whole if they all see the same heads.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::program::{Step, decode};
use crate::{Output, Program, keys, lookup, reply_len};

/// Leads the replies of the first part, which has none if a watched key has changed.
const WATCHES_HELD: &[u8] = b"+OK\r\n";

/// The parts of a read-only program.
#[derive(Debug)]
#[non_exhaustive]
pub struct Partition {
    /// The first has the watches, the constant replies and the commands without a place.
    pub parts: Vec<Program>,
    /// The part that gives each reply.
    order: Vec<usize>,
}

impl Partition {
    /// Puts the commands with the same `place` in one part. That function gets the stored keys of a command.
    ///
    /// `None` if no command has a place, or if the program has version 1 or may write or block.
    pub fn new<P: Ord>(code: &Bytes, mut place: impl FnMut(&[Bytes]) -> Option<P>) -> Option<Self> {
        let program = decode(code).filter(|program| program.context.is_v2 && !program.context.is_dynamic)?;
        let context = &program.context;
        let empty = || Program::with_options(context.protocol, context.seed, 0, &context.options);
        let (mut parts, mut order, mut indexes) = (vec![empty()], Vec::new(), BTreeMap::new());
        let mut database = context.options.database;
        parts.first_mut()?.push_encoded_reply(WATCHES_HELD);
        for (key, version) in program.watched {
            parts.first_mut()?.watch(key, version);
        }
        for step in program.steps {
            match step {
                Step::Select(selected) => database = selected,
                Step::Reply(encoded) => {
                    parts.first_mut()?.push_encoded_reply(&encoded);
                    order.push(0);
                }
                Step::Command(words) => {
                    let command =
                        lookup(words.first()?).filter(|command| command.is_read_only() && !command.may_block())?;
                    let keys: Vec<_> = command.key_args(&words).map(|name| keys::stored(database, name)).collect();
                    let index = place(&keys).map_or(0, |place| *indexes.entry(place).or_insert(parts.len()));
                    if index == parts.len() {
                        parts.push(empty());
                    }
                    let part = parts.get_mut(index)?;
                    part.select(database);
                    part.push(&words);
                    order.push(index);
                }
            }
        }
        (parts.len() > 1).then_some(Self { parts, order })
    }

    /// The reply of the whole program, from that of each part. `None` if a part has not answered all of its commands.
    pub fn merge(&self, replies: Vec<Bytes>) -> Option<Bytes> {
        let mut merged = Vec::with_capacity(replies.iter().map(Bytes::len).sum());
        let mut outputs: Vec<Output> = replies.into_iter().map(Output::decode).collect();
        let first = &mut outputs.first_mut()?.replies;
        *first = first.slice_ref(first.strip_prefix(WATCHES_HELD)?);
        for index in &self.order {
            let replies = &mut outputs.get_mut(*index)?.replies;
            merged.extend_from_slice(&replies.split_to(reply_len(replies)?));
        }
        let messages = outputs.into_iter().flat_map(|output| output.messages).collect();
        Some(Output { replies: merged.into(), messages, ..Output::default() }.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Database, NOW_MS, words};
    use crate::{Reply, run};

    /// Places the commands with one key by the last byte of that key.
    fn partition(program: &Program) -> Option<Partition> {
        Partition::new(&program.encode(), |keys| if let [key] = keys { key.last().copied() } else { None })
    }

    fn run_in_parts(database: &mut Database, partition: &Partition) -> Option<Bytes> {
        let replies = partition.parts.iter().flat_map(|part| run(&part.encode(), NOW_MS, &mut database.memory));
        partition.merge(replies.map(|effects| effects.reply).collect())
    }

    #[test]
    fn the_parts_give_the_replies_of_the_whole() {
        let mut database = Database::filled(600);
        database.call("COPY h s DB 3");
        let mut program = database.program();
        for line in ["HMGET h m1 none", "SMISMEMBER s m2 none", "EXISTS h s", "HGET s m3", "ZRANGE z 1 2", "HLEN h"] {
            program.push(&words(line));
        }
        program.push_reply(&Reply::OK);
        program.select(3);
        program.push(&words("HGET s m3"));

        let whole = run(&program.encode(), NOW_MS, &mut database.memory).unwrap().reply;
        assert_eq!(partition(&program).unwrap().parts.len(), 4);
        assert_eq!(run_in_parts(&mut database, &partition(&program).unwrap()), Some(whole));
    }

    #[test]
    fn a_failed_watch_leaves_nothing_to_merge() {
        let mut database = Database::filled(1);
        let mut program = database.program();
        program.push(&words("HLEN h"));
        program.watch("s".into(), None);
        assert_eq!(run_in_parts(&mut database, &partition(&program).unwrap()), None);
    }

    #[test]
    fn programs_that_write_or_have_no_place_stay_whole() {
        for line in ["HSET h f v", "EVAL_RO return 1 h", "MGET a b"] {
            let mut program = Database::default().program();
            program.push(&words(line));
            assert!(partition(&program).is_none(), "{line}");
        }
    }
}
