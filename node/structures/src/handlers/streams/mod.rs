//! Stream commands.

mod claims;
mod entries;
mod groups;
mod ids;
mod info;
mod reads;
#[cfg(test)]
mod tests;

use crate::Reply;
use crate::command::MovableKeys::Found;
use crate::command::{Command, adds, frees, read};
use crate::stream::{Stream, StreamEntry};
use crate::subcommands::run_with_hint;
use crate::transaction::Transaction;

const BATCHES: &str = "`~` trims in batches of 100 entries, or fewer if they are large.";
const NAMES: &str = "Names of groups and consumers are limited to 1,015 bytes.";
const COUNTS: &str = "`radix-tree-keys` and `radix-tree-nodes` count the batches in which `~` trims. Unlike Valkey's, `lag` excludes trimmed entries.";
const SEEN: &str = "A call that finds nothing resets the consumer's `idle` only from 100 ms on; with `BLOCK` from 5 s on, and with `BLOCK 0` never.";

// Reading and claiming count as `frees`, so that consumers can drain a stream while the tiers are full.
pub(super) const COMMANDS: &[Command] = &[
    frees("xack", -4, groups::xack),
    adds("xadd", -5, entries::xadd).differs(BATCHES),
    frees("xautoclaim", -6, claims::xautoclaim),
    frees("xclaim", -6, claims::xclaim),
    frees("xdel", -3, entries::xdel),
    adds("xgroup", -2, |tx, args| run_with_hint(tx, args, groups::SUBCOMMANDS))
        .subcommands(groups::SUBCOMMANDS)
        .differs(NAMES),
    read("xinfo", -2, |tx, args| run_with_hint(tx, args, info::SUBCOMMANDS))
        .subcommands(info::SUBCOMMANDS)
        .differs(COUNTS),
    read("xlen", 2, |tx, mut args| Ok(Reply::count(Stream::open(tx, args.bytes()?)?.len()))),
    adds("xload", -4, entries::xload).internal(),
    read("xpending", -3, claims::xpending),
    read("xrange", -4, |tx, args| entries::xrange(tx, args, false)),
    read("xread", -4, reads::xread).movable(Found(reads::keys)).keys_at(0, 0).blocking(),
    frees("xreadgroup", -7, reads::xreadgroup).movable(Found(reads::keys)).keys_at(0, 0).blocking().differs(SEEN),
    read("xrevrange", -4, |tx, args| entries::xrange(tx, args, true)),
    frees("xsetid", -3, entries::xsetid),
    frees("xtrim", -4, entries::xtrim).differs(BATCHES),
];

/// How stale a consumer's seen time gets before a call that finds nothing renews it, which costs a replicated write.
const SEEN_RESOLUTION_MS: u64 = 100;

fn entry_reply(entry: StreamEntry) -> Reply {
    Reply::Array(vec![ids::reply(entry.id), Reply::bulks(entry.fields)])
}

fn entries_reply(entries: Vec<StreamEntry>) -> Reply {
    Reply::Array(entries.into_iter().map(entry_reply).collect())
}

fn now_ms(tx: &Transaction<'_>) -> u64 {
    tx.now_ms.unsigned_abs()
}

/// A `COUNT` or `LIMIT` for which anything below 1 means all.
fn count_or_all(count: i64) -> usize {
    usize::try_from(count).ok().filter(|count| *count > 0).unwrap_or(usize::MAX)
}
