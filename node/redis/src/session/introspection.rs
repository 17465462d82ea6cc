//! `COMMAND`. Pure.

use bytes::Bytes;
use thermocline_structures::Reply;

use super::{bulks, count, keyword};
use crate::error::{Error, Result};
use crate::table::{self, Action, Call, Control, Local, Spec, Standalone};

/// Bounds the reply of `COMMAND INFO`, which is many times the size of the request.
const MAX_DESCRIBED: usize = 1024;

/// `DOCS` is left out on purpose: `redis-cli` then uses its own, complete help.
pub(super) fn command(args: &[Bytes]) -> Result<Reply> {
    let describe_all = || Reply::Array(table::all().iter().map(describe).collect());
    let Some((subcommand, args)) = args.split_first() else { return Ok(describe_all()) };
    match (keyword(subcommand).as_str(), args) {
        ("count", []) => Ok(count(table::all().len())),
        ("list", []) => Ok(bulks(table::all().iter().map(|spec| spec.name))),
        ("info", []) => Ok(describe_all()),
        ("info", names) if names.len() <= MAX_DESCRIBED => {
            Ok(Reply::Array(names.iter().map(|name| table::lookup(name).map_or(Reply::Null, describe)).collect()))
        }
        ("getkeys", [_, ..]) => match Call::new(args.to_vec())?.keys() {
            keys if keys.is_empty() => Err(Error::fixed("ERR The command has no key arguments")),
            keys => Ok(bulks(keys)),
        },
        _ => Err(Error::subcommand("COMMAND", subcommand)),
    }
}

fn describe(spec: &Spec) -> Reply {
    let (flags, keys): (&[&str], _) = match spec.action {
        Action::Data(command) => (command.flags(), [command.first_key, command.last_key, command.key_step]),
        Action::Control(Control::Watch) => (&[], [1, -1, 1]),
        _ if spec.group == "pubsub" => (&["pubsub"], [0; 3]),
        Action::Standalone(Standalone::FlushAll | Standalone::FlushDb) => (&["write", "no_multi"], [0; 3]),
        Action::Standalone(Standalone::Auth | Standalone::Hello) => (&["no_auth", "no_multi"], [0; 3]),
        Action::Listing(_) | Action::Local(Local::Scan) => (&["readonly"], [0; 3]),
        Action::Local(_) | Action::Standalone(_) | Action::Control(_) => (&[], [0; 3]),
    };
    let mut fields =
        vec![Reply::bulk(spec.name), count(spec.arity), Reply::Set(flags.iter().copied().map(Reply::Status).collect())];
    fields.extend(keys.map(count));
    // ACL categories, tips, key specifications and subcommands.
    fields.extend(std::iter::repeat_n(Reply::Set(Vec::new()), 4));
    Reply::Array(fields)
}
