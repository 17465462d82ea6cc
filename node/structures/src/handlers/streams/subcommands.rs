//! Dispatches the subcommands of `XGROUP` and `XINFO`.

use std::ops::RangeInclusive;

use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, excerpt};
use crate::transaction::Transaction;

pub(super) struct Subcommand {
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

pub(super) fn run(tx: &mut Transaction<'_>, mut args: Args<'_>, subcommands: &[Subcommand]) -> Result<Reply> {
    let (command, name) = (args.command.to_ascii_uppercase(), excerpt(args.bytes()?));
    let arity = || Error::arity(&format!("{command}|{name}").to_ascii_lowercase());
    if name.eq_ignore_ascii_case("help") {
        let title = Reply::Text(format!("{command} <subcommand> [<arg> ...]. Subcommands are:"));
        let lines = subcommands.iter().map(|subcommand| subcommand.usage).chain(["HELP"]).map(Reply::Status);
        return if args.more() { Err(arity()) } else { Ok(Reply::Array([title].into_iter().chain(lines).collect())) };
    }
    let subcommand = subcommands.iter().find(|subcommand| subcommand.is_named(&name));
    let subcommand = subcommand.ok_or_else(|| format!("ERR unknown subcommand '{name}'. Try {command} HELP."))?;
    if !subcommand.arguments.contains(&args.rest.len()) {
        return Err(arity());
    }
    match (subcommand.handler)(tx, args) {
        Err(error) if error == Error::SYNTAX => {
            Err(format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP.").into())
        }
        result => result,
    }
}
