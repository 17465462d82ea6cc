//! Connections to the source and to the cluster's Redis port.

use std::{cell::Cell, error::Error, time::Duration};

use redis::{
    AsyncConnectionConfig, ConnectionAddr, FromRedisValue, IntoConnectionInfo, ParsingError, Pipeline, ProtocolVersion,
    RedisConnectionInfo, RedisError, aio::MultiplexedConnection,
};
use thermocline_client::{Credentials, Dialer};
use thermocline_fleet::{
    chain,
    local::{Layout, NodeAddresses},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{CommandError, ExitCode, args::added::RedisOptions, context::Context, home};

/// The variable that redis-cli reads. Other users of the host can see a password in a URL.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
const SOURCE: &str = "the source";
const CLUSTER: &str = "the cluster";

pub(super) struct Server {
    role: &'static str,
    address: String,
    settings: RedisConnectionInfo,
    dialer: Dialer,
    /// The database in the URL. Connections start in database 0.
    pub database: Option<u64>,
}

impl Server {
    pub(super) fn source(options: &RedisOptions) -> Result<Self, CommandError> {
        // The URL may hold a password, so no message repeats it.
        let invalid = || usage("--from must be redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS");
        let (scheme, rest) = options.from.as_deref().and_then(|url| url.split_once("://")).ok_or_else(invalid)?;
        let credentials = match (scheme, &options.from_ca_file) {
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
            && let Ok(password) = std::env::var(PASSWORD_VARIABLE)
        {
            settings = settings.set_password(password);
        }
        let path = rest.split(['?', '#']).next().and_then(|rest| rest.split_once('/'));
        let has_database = path.is_some_and(|(_, path)| !path.trim_matches('/').is_empty());
        let database = has_database.then(|| u64::try_from(settings.db())).transpose().map_err(|_| invalid())?;
        Ok(Self { database, ..Self::new(SOURCE, address, settings.set_db(0), &credentials)? })
    }

    pub(super) fn target(context: &Context, options: &RedisOptions) -> Result<Self, CommandError> {
        let (address, credentials) = match &options.to {
            Some(address) => (address.clone(), context.explicit_credentials()?),
            None => (local_redis_port(context)?, context.credentials(&context.endpoints()?)?.clone()),
        };
        let mut settings = RedisConnectionInfo::default();
        if let Some(login) = credentials.login() {
            let password = str::from_utf8(&login.password).map_err(|_| usage("--from needs a password in UTF-8"))?;
            settings = settings.set_username(&login.user).set_password(password);
        }
        Self::new(CLUSTER, address, settings, &credentials)
    }

    fn new(
        role: &'static str,
        address: String,
        settings: RedisConnectionInfo,
        credentials: &Credentials,
    ) -> Result<Self, CommandError> {
        let unusable = |error| usage(&format!("cannot use the TLS settings for {role}: {}", chain(&error)));
        Ok(Self { role, dialer: credentials.dialer(&address).map_err(unusable)?, address, settings, database: None })
    }

    /// Connects and logs in. `timeout` also applies to each request.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<Connection, CommandError> {
        let connecting = Box::pin(async {
            let stream = TcpStream::connect(&self.address).await?;
            stream.set_nodelay(true)?;
            if self.dialer.uses_tls() {
                self.log_in(self.dialer.start_tls(stream).await?, timeout).await
            } else {
                self.log_in(stream, timeout).await
            }
        });
        let failed = |error: &dyn Error| CommandError::Fleet {
            attempted: format!("connecting to {} at {}", self.role, self.address),
            detail: error.to_string(),
            code: ExitCode::Unavailable,
        };
        tokio::time::timeout(timeout, connecting).await.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
    }

    async fn log_in(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        timeout: Duration,
    ) -> Result<Connection, RedisError> {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(timeout));
        let (mut inner, driver) =
            MultiplexedConnection::new_with_config(&self.settings, Box::new(stream), config).await?;
        tokio::spawn(driver);
        // Reveals a missing password. A user who may only read keys cannot PING, which is fine.
        match redis::cmd("PING").exec_async(&mut inner).await {
            Err(error) if error.code() != Some("NOPERM") => Err(error),
            _ => Ok(Connection { role: self.role, inner, database: Cell::new(0) }),
        }
    }
}

fn usage(text: &str) -> CommandError {
    CommandError::Usage(text.to_owned())
}

fn local_redis_port(context: &Context) -> Result<String, CommandError> {
    if context.global.endpoints.is_some() {
        return Err(usage(
            "--from writes through the cluster's Redis port: pass --to HOST:PORT instead of --endpoints",
        ));
    }
    let layout = Layout::new(home::state_directory(context.global.home.as_deref())?);
    let nodes = NodeAddresses::read(&layout).map_err(|source| CommandError::Read { path: layout.layers(), source })?;
    let address = nodes.iter().find_map(|node| node.redis).map(|address| address.to_string());
    address.ok_or_else(|| usage("the cluster has no Redis port; set spec.listeners.redis in its StorageCluster"))
}

/// A request that failed.
#[derive(Debug, thiserror::Error)]
#[error("a request to {role} failed: {source}")]
pub(super) struct Failure {
    role: &'static str,
    source: RedisError,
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

impl From<Failure> for CommandError {
    fn from(Failure { role, source }: Failure) -> Self {
        Self::Fleet { attempted: format!("a request to {role}"), detail: source.to_string(), code: ExitCode::Failed }
    }
}

/// A connection that pipelines concurrent requests.
pub(super) struct Connection {
    role: &'static str,
    inner: MultiplexedConnection,
    database: Cell<u64>,
}

impl Connection {
    pub(super) async fn query<T: FromRedisValue>(&self, commands: &Pipeline) -> Result<T, Failure> {
        commands.query_async(&mut self.inner.clone()).await.map_err(|source| Failure { role: self.role, source })
    }

    /// Sends `SELECT` only for a change, because proxies and restricted users may lack it.
    pub(super) async fn select(&self, database: u64) -> Result<(), Failure> {
        if self.database.get() != database {
            self.query::<()>(redis::pipe().cmd("SELECT").arg(database)).await?;
            self.database.set(database);
        }
        Ok(())
    }

    pub(super) async fn info(&self) -> Result<String, Failure> {
        self.query(redis::pipe().cmd("INFO")).await.map(|(info,)| info)
    }
}
