//! What every command is given: its options, its output and a way to the cluster.

mod client_options;
mod credentials;
mod discovery;
mod node;
mod replica;

use std::{io::IsTerminal, sync::OnceLock, time::Duration};

use futures::future::join_all;
use thermocline_client::{
    Client, Consistency, Credentials, Dialer, Durability, Endpoints, KeyRange, NodeEndpoint, Options, prefix_end,
};
use thermocline_proto::v1::NodeStatus;

use self::credentials::LocalBundle;
pub use self::{
    client_options::ClientOptions,
    node::{AdminClient, Node, Nodes},
};
use crate::{
    CommandError,
    args::{DurabilityChoice, Global, RangeArguments},
    home,
    output::{Printer, decode_base64},
};

/// What every command is given.
#[derive(Debug, Clone)]
pub struct Context {
    /// Options of every command.
    pub global: Global,
    /// Where answers go.
    pub printer: Printer,
    client_options: ClientOptions,
    is_administrative: bool,
    /// Resolved once, because a password file may be a pipe.
    credentials: OnceLock<Credentials>,
}

impl Context {
    /// Decides on colours from the environment. An administrative command uses the certificate of a local cluster.
    #[must_use]
    pub fn new(global: Global, client_options: ClientOptions, is_administrative: bool) -> Self {
        // An empty NO_COLOR counts as not set (no-color.org).
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let styled = global.color.styled(std::io::stdout().is_terminal(), no_color);
        let printer = Printer { format: global.output, styled };
        Self { global, printer, client_options, is_administrative, credentials: OnceLock::new() }
    }

    /// The options of the client.
    fn options(&self) -> Options {
        Options {
            timeout: self.global.timeout,
            connect_timeout: self.global.timeout.min(Duration::from_secs(2)),
            zone: self.client_options.zone.clone().filter(|zone| !zone.is_empty()),
            ..Options::default()
        }
    }

    /// Connects to the cluster the command means.
    ///
    /// # Errors
    /// That none is found, or that it does not answer.
    pub async fn connect(&self) -> Result<Client, CommandError> {
        self.connect_with(self.options()).await
    }

    /// As [`Self::connect`], to read; with a staleness of any replica that is no further behind.
    ///
    /// # Errors
    /// As there.
    pub async fn connect_to_read(&self, max_staleness: Option<Duration>) -> Result<Client, CommandError> {
        let consistency = max_staleness.map_or(Consistency::Leader, Consistency::Stale);
        self.connect_with(Options { consistency, ..self.options() }).await
    }

    /// Says how old what was read is, where it may be older than the request.
    pub fn say_how_old(&self, max_staleness: Option<Duration>, at_most: Option<Duration>) {
        if let (Some(_), Some(at_most)) = (max_staleness, at_most) {
            self.printer.remark(&format!(
                "the result includes every write acknowledged more than {} ms ago",
                at_most.as_millis() + 1
            ));
        }
    }

    /// As [`Self::connect`], with several connections to each node, for load.
    ///
    /// # Errors
    /// That none is found, or that it does not answer.
    pub async fn connect_for_load(&self) -> Result<Client, CommandError> {
        self.connect_with(Options { channels_per_node: 4, ..self.options() }).await
    }

    /// As [`Self::connect_for_load`], but a write that a node holds back is sent again only after 20 s: once sent twice, its
    /// outcome is unknown if its shard splits meanwhile, and that stops an import.
    ///
    /// # Errors
    /// As there.
    pub async fn connect_to_import(&self) -> Result<Client, CommandError> {
        let mut options = Options { channels_per_node: 4, ..self.options() };
        // A timeout that the user set keeps room for several attempts.
        if options.timeout == Options::default().timeout {
            options.attempt_timeout = Duration::from_secs(20);
        }
        self.connect_with(options).await
    }

    async fn connect_with(&self, options: Options) -> Result<Client, CommandError> {
        let endpoints = self.endpoints()?;
        let credentials = self.credentials(&endpoints)?;
        Ok(Client::connect_with(endpoints, options, credentials).await?)
    }

    /// The endpoints that the command's credentials can use, and a dialer for them.
    ///
    /// # Errors
    /// If no cluster is found, or the credentials are unusable.
    pub fn dialled(&self) -> Result<(Endpoints, Dialer), CommandError> {
        let endpoints = self.endpoints()?;
        let credentials = self.credentials(&endpoints)?;
        Ok(endpoints.dialled_with(credentials)?)
    }

    /// The credentials of the options alone, without the defaults of a local cluster.
    pub(crate) fn explicit_credentials(&self) -> Result<Credentials, CommandError> {
        self.client_options.credentials.resolve(None)
    }

    pub(crate) fn credentials(&self, endpoints: &Endpoints) -> Result<&Credentials, CommandError> {
        if let Some(resolved) = self.credentials.get() {
            return Ok(resolved);
        }
        // Only the endpoints file of a local cluster names the cluster.
        let directory =
            endpoints.cluster.as_deref().and_then(|cluster| home::bundle(self.global.home.as_deref(), cluster));
        let local = directory.map(|directory| LocalBundle { directory, lends_certificate: self.is_administrative });
        let resolved = self.client_options.credentials.resolve(local)?;
        Ok(self.credentials.get_or_init(|| resolved))
    }

    pub(crate) fn endpoints(&self) -> Result<Endpoints, CommandError> {
        home::endpoints(self.global.endpoints.as_deref(), self.global.home.as_deref())
    }

    /// A local cluster needs no discovery: its supervisor lists all nodes in the state directory.
    const fn discovers(&self) -> bool {
        self.global.endpoints.is_some() && !self.client_options.no_discovery
    }

    /// All nodes of the cluster, including unreachable ones. With `--no-discovery`, only the given nodes.
    ///
    /// # Errors
    /// If no cluster is found, or the addresses do not belong to one cluster.
    pub async fn nodes(&self) -> Result<Nodes, CommandError> {
        if self.discovers() {
            let all = Box::pin(discovery::discover(self.dialled()?, &self.options(), None)).await?;
            return Ok(Nodes { all, restricted: false });
        }
        let client = self.connect().await?;
        let restricted = self.global.endpoints.is_some() && !client.routes().is_empty();
        Ok(Nodes { all: Node::all_of(&client, self.global.timeout), restricted })
    }

    /// A node that stores a key: the shard's leader if it is reachable, else another data replica.
    ///
    /// # Errors
    /// If the key's shard cannot be found, or none of its data replicas can be asked.
    pub async fn node_with(&self, key: &[u8]) -> Result<Node, CommandError> {
        let client = self.connect().await?;
        let route = client.route(key).await?;
        let given = Node::all_of(&client, self.global.timeout);
        let Some(route) = route else {
            return given.into_iter().next().ok_or_else(|| replica::unavailable("no node is known"));
        };
        let nodes = if self.discovers() {
            Box::pin(discovery::discover(self.dialled()?, &self.options(), route.leader)).await?
        } else if given.iter().any(|node| Some(node.id) == route.leader) {
            given
        } else {
            join_all(given.into_iter().map(Node::probe)).await
        };
        let restricted = self.global.endpoints.is_some() && !self.discovers();
        replica::choose(nodes, &route.data_replicas().collect::<Vec<_>>(), route.leader, restricted)
    }

    /// The status of each of a client's endpoints, in their order.
    pub async fn statuses(&self, client: &Client) -> Vec<(NodeEndpoint, Result<NodeStatus, CommandError>)> {
        let nodes = Node::all_of(client, self.global.timeout);
        let statuses = join_all(nodes.iter().map(Node::status)).await;
        nodes.into_iter().map(|node| node.endpoint).zip(statuses).collect()
    }
}

/// A key as it was typed.
///
/// # Errors
/// That it is not base64 though it was said to be.
pub fn typed_bytes(text: &str, base64: bool, what: &str) -> Result<Vec<u8>, CommandError> {
    if !base64 {
        return Ok(text.as_bytes().to_vec());
    }
    decode_base64(text)
        .map_err(|error| CommandError::Usage(format!("the {what} is not base64 (standard alphabet, padded): {error}")))
}

/// The range that options name; all keys without any.
///
/// # Errors
/// That its end is not after its start.
pub fn typed_range(range: &RangeArguments) -> Result<KeyRange, CommandError> {
    let built = match (&range.prefix, &range.start, &range.end) {
        (Some(prefix), _, _) => KeyRange::new(prefix.clone(), prefix_end(prefix.as_bytes())),
        (None, start, end) => KeyRange::new(start.clone().unwrap_or_default(), end.clone().unwrap_or_default()),
    };
    built.map_err(|error| CommandError::Usage(error.to_string()))
}

/// The durability that was asked for.
#[must_use]
pub const fn typed_durability(choice: Option<DurabilityChoice>) -> Durability {
    match choice {
        None => Durability::NodeDefault,
        Some(DurabilityChoice::Sync) => Durability::Sync,
        Some(DurabilityChoice::Wal) => Durability::Wal,
        Some(DurabilityChoice::Buffered) => Durability::Buffered,
    }
}
