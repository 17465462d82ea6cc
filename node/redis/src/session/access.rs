//! Logins and permissions. A channel needs the same permission as the key of that name.

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply, keys, parse_integer};
use tokio_util::sync::CancellationToken;

use super::client::{ReplyMode, label};
use super::{REDIS_VERSION, Session, check_name, count, keyword, map};
use crate::error::{Error, Result, excerpt};
use crate::table::{Action, Call, Control, Local, Standalone};
use crate::{Checkpoint, Denied, Permission};

const DEFAULT_USER: &str = "default";

impl Session {
    pub(crate) const fn is_logged_in(&self) -> bool {
        self.login.is_ok()
    }

    pub(crate) fn revoked(&self) -> Option<&CancellationToken> {
        self.gate.as_ref()?.revoked()
    }

    pub(crate) fn log_out(&mut self) {
        self.login = self.gate.as_mut().map_or(Ok(()), |gate| gate.log_out());
        self.observer = self.frontend.storage.read_observer(b"");
        DEFAULT_USER.clone_into(&mut self.client.details.lock().user);
        if self.is_logged_in() {
            self.link.admit();
        }
    }

    pub(crate) fn checkpoint(&self, received_bytes: u64) -> Checkpoint {
        let needs_all_commands = !self.is_logged_in()
            || self.is_in_transaction()
            || self.transaction.is_watching()
            || self.caching.is_some()
            || self.is_subscribed()
            || self.reply_mode != ReplyMode::On;
        let readable = match &self.gate {
            _ if needs_all_commands => Vec::new(),
            Some(gate) => gate.grants().into_iter().map(|grant| grant.prefix).collect(),
            None => vec![Bytes::new()],
        };
        Checkpoint { received_bytes, database: self.database, protocol: self.output.protocol, readable }
    }

    /// Checks that the command may run in the connection's state, and on its keys. Commands with patterns check those themselves.
    pub(super) fn admit(&self, call: &Call) -> Result<()> {
        match call.spec.action {
            Action::Control(Control::Quit | Control::Reset) => return Ok(()),
            Action::Standalone(Standalone::Auth | Standalone::Hello) => {}
            _ => self.require_login()?,
        }
        match call.spec.action {
            Action::Standalone(Standalone::Subscribe(_) | Standalone::Unsubscribe(_)) | Action::Local(Local::Ping) => {
                Ok(())
            }
            _ if self.is_listening_only() => {
                let allowed =
                    "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
                Err(format!("ERR Can't execute '{}': {allowed}", call.spec.name).into())
            }
            Action::Local(Local::Publish) if call.args()[0].starts_with(keys::PREFIX) => {
                Err(Error::fixed("ERR this channel name is reserved"))
            }
            Action::Local(Local::Publish) => {
                check_name(&call.args()[0])?;
                self.require(Permission::Write(&call.args()[0]))
            }
            _ if self.gate.is_none() => Ok(()),
            // A script's writes are checked call by call.
            Action::Data(command) if !command.is_read_only() && !call.is_script() => {
                call.keys().iter().try_for_each(|key| self.require(Permission::Write(key)))
            }
            _ => call.keys().iter().try_for_each(|key| self.require(Permission::Read(key))),
        }
    }

    pub(super) fn allows(&self, permission: Permission<'_>) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.allows(permission))
    }

    pub(super) fn require(&self, permission: Permission<'_>) -> Result<()> {
        if self.allows(permission) {
            return Ok(());
        }
        let action = match permission {
            Permission::Read([]) => "read all keys and channels".to_owned(),
            Permission::Write([]) => "write all keys".to_owned(),
            Permission::Read(name) => format!("read '{}'", excerpt(name)),
            Permission::Write(name) => format!("write '{}'", excerpt(name)),
            Permission::Admin => "run this command, which needs admin rights".to_owned(),
        };
        Err(self.no_permission(&action))
    }

    pub(super) fn require_flush(&self) -> Result<()> {
        if self.gate.as_ref().is_some_and(|gate| gate.denies_flush()) {
            return Err(self.no_permission("flush a database; its StorageUser denies RangeDelete"));
        }
        self.require(Permission::Write(b""))
    }

    fn no_permission(&self, action: &str) -> Error {
        format!("NOPERM user {} has no permission to {action}", self.client.details.lock().user).into()
    }

    fn require_login(&self) -> Result<()> {
        self.login.clone().map_err(|Denied(reason)| format!("NOAUTH Authentication required: {reason}").into())
    }

    pub(super) async fn auth(&mut self, args: &[Bytes]) -> Result<Reply> {
        match args {
            [password] => self.log_in(DEFAULT_USER.as_bytes(), password).await?,
            [user, password] => self.log_in(user, password).await?,
            _ => return Err(Error::SYNTAX),
        }
        Ok(Reply::OK)
    }

    async fn log_in(&mut self, user: &[u8], password: &[u8]) -> Result<()> {
        // Subscriptions and watches would escape the revocation of the login that they were made under.
        if self.is_subscribed() || self.transaction.is_watching() {
            return Err(Error::fixed("ERR cannot log in while subscribed or watching keys"));
        }
        if self.tracks_prefixes() && self.client.details.lock().user.as_bytes() != user {
            return Err(Error::fixed("ERR cannot log in as another user while tracking prefixes"));
        }
        if let Some(gate) = &mut self.gate {
            gate.log_in(user, password).await.map_err(|Denied(reason)| format!("WRONGPASS {reason}"))?;
            self.client.details.lock().user = excerpt(user).to_string();
            self.observer = self.frontend.storage.read_observer(user);
        }
        self.login = Ok(());
        self.link.admit();
        Ok(())
    }

    pub(super) async fn hello(&mut self, args: &[Bytes]) -> Result<Reply> {
        let protocol = match args.first().map(|version| parse_integer(version)) {
            None => self.output.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err(Error::fixed("NOPROTO unsupported protocol version")),
            Some(None) => return Err(Error::fixed("ERR Protocol version is not an integer or out of range")),
        };
        let (mut options, mut login, mut name) = (args.get(1..).unwrap_or_default(), None, None);
        while let [option, values @ ..] = options {
            match (keyword(option).as_str(), values) {
                ("auth", [user, password, rest @ ..]) => (login, options) = (Some((user, password)), rest),
                ("setname", [value, rest @ ..]) => (name, options) = (Some(label(value)?), rest),
                _ => return Err(format!("ERR Syntax error in HELLO option '{}'", excerpt(option)).into()),
            }
        }
        if let Some((user, password)) = login {
            self.log_in(user, password).await?;
        }
        self.require_login()?;
        if let Some(name) = name {
            self.client.details.lock().name = name;
        }
        self.set_protocol(protocol);
        Ok(self.greeting())
    }

    fn greeting(&self) -> Reply {
        let fields = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(if self.output.protocol == Protocol::Resp3 { 3 } else { 2 })),
            ("id", count(self.client.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        map(fields)
    }
}
