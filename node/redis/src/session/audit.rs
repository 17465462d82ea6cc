//! Selects the administrative and destructive commands for the audit log. Scripts can call none of them.

use bytes::Bytes;

use super::{Session, keyword};
use crate::AuditCompletion;
use crate::error::{Error, excerpt};
use crate::table::{Action, Call, Local, Standalone};

const MAX_ARGUMENTS: usize = 8;

/// The audit entry of a running command, if it has one.
pub(super) struct Audit(Option<AuditCompletion>);

impl Audit {
    pub(super) fn finish(self, error: Option<&Error>) {
        if let Some(complete) = self.0 {
            complete(error.map(Error::code));
        }
    }
}

impl Session {
    pub(super) fn audit(&self, call: &Call) -> Audit {
        Audit(describe(call, self.database).and_then(|(action, resource)| {
            self.link.audit(self.gate.as_ref().and_then(|gate| gate.user()), &action, resource)
        }))
    }
}

/// The action and its resource. Source code and the values of parameters are left out, because they may hold secrets.
fn describe(call: &Call, database: u8) -> Option<(String, String)> {
    let command = match call.spec.action {
        Action::Standalone(Standalone::FlushAll) => return Some(("FLUSHALL".to_owned(), "all keys".to_owned())),
        Action::Standalone(Standalone::FlushDb) => return Some(("FLUSHDB".to_owned(), format!("database {database}"))),
        Action::Local(command @ (Local::Client | Local::Config | Local::Function | Local::Script | Local::SlowLog)) => {
            command
        }
        _ => return None,
    };
    let (subcommand, args) = call.args().split_first()?;
    let subcommand = keyword(subcommand);
    let resource = match (command, subcommand.as_str()) {
        (Local::Client, "kill" | "unblock") | (Local::Function, "delete") => joined(args.iter()),
        (Local::Config, "set") => joined(args.iter().step_by(2)),
        (Local::Config, "resetstat")
        | (Local::Function, "flush" | "load" | "restore")
        | (Local::Script, "flush")
        | (Local::SlowLog, "reset") => String::new(),
        _ => return None,
    };
    Some((format!("{} {subcommand}", call.spec.name).to_ascii_uppercase(), resource))
}

fn joined<'a>(args: impl Iterator<Item = &'a Bytes>) -> String {
    Vec::from_iter(args.take(MAX_ARGUMENTS).map(|argument| excerpt(argument).to_string())).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_described_escaped_and_without_secrets() {
        for (command, expected) in [
            ("flushdb async", Some("FLUSHDB: database 3")),
            ("config Set requirepass secret", Some("CONFIG SET: requirepass")),
            ("function load secret", Some("FUNCTION LOAD: ")),
            ("function delete a\nb", Some(r"FUNCTION DELETE: a\nb")),
            ("config get *", None),
            ("auth app secret", None),
            ("set key secret", None),
        ] {
            let call = Call::new(command.split(' ').map(Bytes::from).collect()).unwrap();
            let described = describe(&call, 3).map(|(action, resource)| format!("{action}: {resource}"));
            assert_eq!(described.as_deref(), expected, "{command}");
        }
    }
}
