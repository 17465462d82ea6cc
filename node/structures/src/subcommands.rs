//! Commands whose first argument names a subcommand.

use std::ops::RangeInclusive;

use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, excerpt};
use crate::transaction::Transaction;

#[derive(Debug)]
pub(crate) struct Subcommand {
    /// The name and the arguments, for `HELP`.
    pub usage: &'static str,
    /// The number of arguments after the name.
    pub arguments: RangeInclusive<usize>,
    pub handler: fn(&mut Transaction<'_>, Args<'_>) -> Result<Reply>,
}

impl Subcommand {
    fn is_named(&self, name: &str) -> bool {
        self.usage.split(' ').next().is_some_and(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Consumes the subcommand's name, and checks its arity. `None` is `HELP`.
pub(crate) fn find<'a>(args: &mut Args<'_>, subcommands: &'a [Subcommand]) -> Result<Option<&'a Subcommand>> {
    let name = excerpt(args.bytes()?);
    let found = subcommands.iter().find(|subcommand| subcommand.is_named(&name));
    if found.is_none() && !name.eq_ignore_ascii_case("help") {
        return Err(format!("ERR unknown subcommand '{name}'. Try {} HELP.", args.command.to_ascii_uppercase()).into());
    }
    if !found.map_or(0..=0, |subcommand| subcommand.arguments.clone()).contains(&args.rest.len()) {
        return Err(Error::arity(&format!("{}|{}", args.command, name.to_ascii_lowercase())));
    }
    Ok(found)
}

pub(crate) fn run(tx: &mut Transaction<'_>, mut args: Args<'_>, subcommands: &[Subcommand]) -> Result<Reply> {
    if let Some(subcommand) = find(&mut args, subcommands)? {
        return (subcommand.handler)(tx, args);
    }
    let title = format!("{} <subcommand> [<arg> ...]. Subcommands are:", args.command.to_ascii_uppercase());
    let lines = subcommands.iter().map(|subcommand| subcommand.usage).chain(["HELP"]).map(Reply::Status);
    Ok(Reply::Array([Reply::Text(title)].into_iter().chain(lines).collect()))
}

/// As [`run`], but a syntax error refers to `HELP`.
pub(crate) fn run_with_hint(tx: &mut Transaction<'_>, args: Args<'_>, subcommands: &[Subcommand]) -> Result<Reply> {
    match (run(tx, args, subcommands), args.rest.first()) {
        (Err(error), Some(name)) if error == Error::SYNTAX => {
            let (name, command) = (excerpt(name), args.command.to_ascii_uppercase());
            Err(format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP.").into())
        }
        (result, _) => result,
    }
}
