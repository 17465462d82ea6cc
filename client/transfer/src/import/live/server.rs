//! Connections to the source and to the cluster's Redis port.

use std::{io, path::Path, time::Duration};

use parking_lot::Mutex;
use redis::{
    AsyncConnectionConfig, ConnectionAddr, FromRedisValue, IntoConnectionInfo, ParsingError, Pipeline, ProtocolVersion,
    RedisConnectionInfo, RedisError, Value, aio::MultiplexedConnection,
};
use thermocline_backup::chain;
use thermocline_client::{Credentials, Dialer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::error::{BoxError, Failure, TransferError};

const SOURCE: &str = "the source";
const CLUSTER: &str = "the cluster";

pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// A connection with or without TLS.
pub(super) type Socket = Box<dyn Duplex>;

/// The address and credentials of a Redis port.
pub struct Server {
    role: &'static str,
    address: String,
    settings: RedisConnectionInfo,
    dialer: Dialer,
    /// The database in the URL. Connections start in database 0.
    pub(super) database: Option<u64>,
}

impl Server {
    /// The server to copy. `password` applies if the URL has none.
    pub fn source(url: &str, ca_file: Option<&Path>, password: Option<String>) -> Result<Self, TransferError> {
        // The URL may hold a password, so no message repeats it.
        let invalid = || usage("--from must be redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS");
        let (scheme, rest) = url.split_once("://").ok_or_else(invalid)?;
        let credentials = match (scheme, ca_file) {
            ("redis", None) => Credentials::default(),
            ("rediss", Some(file)) => Credentials::default().with_ca_file(file),
            ("redis" | "rediss", _) => return Err(usage("a rediss:// URL and --from-ca-file require each other")),
            _ => return Err(invalid()),
        };
        let info = format!("redis://{rest}").into_connection_info().map_err(|_| invalid())?;
        let ConnectionAddr::Tcp(host, port) = info.addr() else { return Err(invalid()) };
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        if settings.password().is_none()
            && let Some(password) = password
        {
            settings = settings.set_password(password);
        }
        let path = rest.split(['?', '#']).next().and_then(|rest| rest.split_once('/'));
        let has_database = path.is_some_and(|(_, path)| !path.trim_matches('/').is_empty());
        let database = has_database.then(|| u64::try_from(settings.db())).transpose().map_err(|_| invalid())?;
        Ok(Self { database, ..Self::new(SOURCE, address, settings.set_db(0), &credentials)? })
    }

    /// The cluster's Redis port.
    pub fn target(address: String, credentials: &Credentials) -> Result<Self, TransferError> {
        let mut settings = RedisConnectionInfo::default();
        if let Some(login) = credentials.login() {
            let password = str::from_utf8(&login.password).map_err(|_| usage("--from needs a password in UTF-8"))?;
            settings = settings.set_username(&login.user).set_password(password);
        }
        Self::new(CLUSTER, address, settings, credentials)
    }

    fn new(
        role: &'static str,
        address: String,
        settings: RedisConnectionInfo,
        credentials: &Credentials,
    ) -> Result<Self, TransferError> {
        let unusable = |error| usage(&format!("cannot use the TLS settings for {role}: {}", chain(&error)));
        Ok(Self { role, dialer: credentials.dialer(&address).map_err(unusable)?, address, settings, database: None })
    }

    pub(super) async fn open(&self) -> io::Result<Socket> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        if self.dialer.uses_tls() { Ok(Box::new(self.dialer.start_tls(stream).await?)) } else { Ok(Box::new(stream)) }
    }

    /// The command that logs in, if there is a password.
    pub(super) fn login(&self) -> Option<redis::Cmd> {
        let mut command = redis::cmd("AUTH");
        command.arg(self.settings.username()).arg(self.settings.password()?);
        Some(command)
    }

    /// Connects and logs in. `timeout` also applies to each request.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<Connection, TransferError> {
        let connecting = Box::pin(async { self.log_in(self.open().await?, timeout).await });
        let failed = |cause: BoxError| TransferError::Connect { role: self.role, address: self.address.clone(), cause };
        let connected = tokio::time::timeout(timeout, connecting).await.map_err(|error| failed(error.into()))?;
        connected.map_err(|error| failed(error.into()))
    }

    async fn log_in(&self, socket: Socket, timeout: Duration) -> Result<Connection, RedisError> {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(timeout));
        let (mut inner, driver) = MultiplexedConnection::new_with_config(&self.settings, socket, config).await?;
        tokio::spawn(driver);
        // Reveals a missing password. A user who may only read keys cannot PING, which is fine.
        match redis::cmd("PING").exec_async(&mut inner).await {
            Err(error) if error.code() != Some("NOPERM") => Err(error),
            _ => Ok(Connection { role: self.role, inner, database: Mutex::new(0) }),
        }
    }
}

fn usage(text: &str) -> TransferError {
    TransferError::Usage(text.to_owned())
}

impl Failure {
    /// A reply of the source that cannot be parsed.
    pub(super) fn unexpected_reply(error: ParsingError) -> Self {
        Self { role: SOURCE, source: error.into() }
    }

    /// The reason, if the cluster refused a command in a way that need not affect other keys.
    pub(super) fn refusal(&self) -> Option<String> {
        let errors = self.source.clone().into_server_errors().filter(|_| self.role == CLUSTER)?;
        errors.first().filter(|(_, error)| error.code() == "ERR")?.1.details().map(str::to_owned)
    }

    /// Whether the server refused a command with this error code.
    pub(super) fn has_code(&self, code: &str) -> bool {
        self.source
            .clone()
            .into_server_errors()
            .is_some_and(|errors| errors.iter().any(|(_, error)| error.code() == code))
    }
}

/// A connection that pipelines concurrent requests.
pub(super) struct Connection {
    role: &'static str,
    inner: MultiplexedConnection,
    database: Mutex<u64>,
}

impl Connection {
    pub(super) async fn query<T: FromRedisValue>(&self, commands: &Pipeline) -> Result<T, Failure> {
        commands.query_async(&mut self.inner.clone()).await.map_err(|source| Failure { role: self.role, source })
    }

    /// The reply to each command. Error replies are values.
    pub(super) async fn replies(&self, commands: &Pipeline) -> Result<Vec<Value>, Failure> {
        let sent = self.inner.clone().send_packed_commands(commands, 0, commands.len()).await;
        sent.map_err(|source| Failure { role: self.role, source })
    }

    /// Sends `SELECT` only for a change, because proxies and restricted users may lack it.
    pub(super) async fn select(&self, database: u64) -> Result<(), Failure> {
        if *self.database.lock() != database {
            self.query::<()>(redis::pipe().cmd("SELECT").arg(database)).await?;
            *self.database.lock() = database;
        }
        Ok(())
    }

    pub(super) async fn info(&self) -> Result<String, Failure> {
        self.query(redis::pipe().cmd("INFO")).await.map(|(info,)| info)
    }
}
