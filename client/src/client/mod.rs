//! The client: its nodes, its connections, and the calls in modules of their own.

mod alone;
mod call;
mod learn;
mod part;
mod read;
mod records;
mod shards;
mod span;
mod transfer;
mod write;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES, v1};
use thermocline_security::{Authenticated, Credentials, Dialer};

pub(crate) use part::{Part, Tries};

use crate::{
    AdminClient, Consistency, Durability, Endpoints, EndpointsError, Error, NodeEndpoint, Options, RangeTable, Scan,
    ScanOptions, ShardRoute, Watch, WatchOptions,
    connection::{Connection, KvLine},
    lines::Lines,
    request_id::RequestIds,
};
use learn::{Told, ask_first};
use shards::ShardRouting;

type KvClient = v1::kv_client::KvClient<Authenticated>;

/// A key with its value and version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The value; empty in a scan of keys only.
    pub value: Bytes,
    /// The version, for [`Batch::when_version`](crate::Batch::when_version).
    pub version: u64,
}

pub(crate) fn record(record: v1::Record) -> Record {
    Record { key: record.key, value: record.value, version: record.version }
}

/// A client of one cluster. Clones share connections, what was learned of who owns which keys, and the ids of writes.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Duration,
    durability: Durability,
    consistency: Consistency,
}

#[derive(Debug)]
struct Shared {
    nodes: Vec<NodeEndpoint>,
    connections: Vec<Connection>,
    routing: Routing,
    options: Options,
    dialer: Dialer,
}

/// How keys are found.
#[derive(Debug)]
enum Routing {
    /// A node that stands alone has all of them.
    Alone(RequestIds),
    /// A cluster has shards, which split and move.
    Shards(Arc<ShardRouting>),
}

impl Client {
    /// Prepares the connections and learns of the first node that answers where the shards are, or that it stands alone. Must run
    /// on a tokio runtime; it creates none.
    ///
    /// # Errors
    /// Unusable endpoints, no node that answers, or several where one stands alone.
    pub async fn connect(endpoints: Endpoints, options: Options) -> Result<Self, Error> {
        Self::connect_with(endpoints, options, &Credentials::default()).await
    }

    /// As [`connect`](Self::connect), with TLS, a login, or both.
    ///
    /// # Errors
    /// Also [`Error::Credentials`] for unusable files, and [`Error::Refused`] if the cluster does not accept the login.
    pub async fn connect_with(
        endpoints: Endpoints,
        options: Options,
        credentials: &Credentials,
    ) -> Result<Self, Error> {
        let (endpoints, dialer) = endpoints.dialled_with(credentials)?;
        let nodes = endpoints.nodes().to_vec();
        let connections =
            nodes.iter().map(|node| Connection::new(node, &options, &dialer)).collect::<Result<Vec<_>, _>>()?;
        let routing = match ask_first(&nodes, &connections, options.timeout).await? {
            Told::StandsAlone(name) if nodes.len() > 1 => return Err(EndpointsError::StandsAlone { name }.into()),
            Told::StandsAlone(_) => Routing::Alone(RequestIds::new(options.client_id)),
            Told::Shards(told, node_zone) => {
                let lines = nodes.iter().zip(&connections).map(|(node, one)| (node.kv.clone(), Arc::clone(&one.kv)));
                let seeds = nodes.iter().map(|node| node.kv.clone()).collect();
                Routing::Shards(Arc::new(ShardRouting::new(
                    seeds,
                    Lines::new(lines, &options, dialer.clone()),
                    told,
                    node_zone,
                    &options,
                )))
            }
        };
        let shared = Shared { nodes, connections, routing, options, dialer };
        let Options { timeout, durability, consistency, .. } = shared.options;
        Ok(Self { timeout, durability, consistency, shared: Arc::new(shared) })
    }

    /// The same client with another deadline for its calls.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The same client with another durability for its writes. It has no effect in a replicated cluster, which always syncs.
    #[must_use]
    pub fn with_durability(&self, durability: Durability) -> Self {
        Self { durability, ..self.clone() }
    }

    /// The same client whose reads other replicas may answer, too.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        Self { consistency, ..self.clone() }
    }

    /// The deadline of its calls.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The nodes, in the order of the endpoints.
    #[must_use]
    pub fn nodes(&self) -> &[NodeEndpoint] {
        &self.shared.nodes
    }

    /// Whom of [`Self::nodes`] to ask about which keys: of each shard that was learned one that has a replica, of other keys the
    /// first one.
    #[must_use]
    pub fn ranges(&self) -> RangeTable {
        match &self.shared.routing {
            Routing::Alone(_) => RangeTable::of_starts(vec![(Bytes::new(), 0)]),
            Routing::Shards(shards) => shards.ranges(),
        }
    }

    /// The shards that were learned so far, in key order and with gaps where no call went yet. None where a node stands alone.
    #[must_use]
    pub fn routes(&self) -> Vec<Arc<ShardRoute>> {
        match &self.shared.routing {
            Routing::Alone(_) => Vec::new(),
            Routing::Shards(shards) => shards.learned(),
        }
    }

    /// Where a key's shard is, asked for where it was not learned yet; `None` where a node stands alone.
    ///
    /// # Errors
    /// [`Error::Unrouted`] where no node says it in time.
    pub async fn route(&self, key: &[u8]) -> Result<Option<Arc<ShardRoute>>, Error> {
        match &self.shared.routing {
            Routing::Alone(_) => Ok(None),
            Routing::Shards(shards) => shards.route(key, self.timeout).await.map(Some),
        }
    }

    /// The control plane of a node, by its index in [`Self::nodes`]. Its calls carry no login: see [`Self::admin_channel`].
    #[must_use]
    pub fn admin(&self, node: usize) -> Option<AdminClient> {
        self.shared.connections.get(node).map(Connection::admin)
    }

    /// A channel to a node's admin API whose calls carry the login, for any generated client.
    #[must_use]
    pub fn admin_channel(&self, node: usize) -> Option<Authenticated> {
        self.shared.connections.get(node).map(|connection| self.shared.dialer.authenticate(connection.admin.clone()))
    }

    /// Scans a range, over all shards that own a part of it.
    #[must_use]
    pub fn scan(&self, options: ScanOptions) -> Scan {
        Scan::new(self.clone(), options)
    }

    /// Watches a range for changes. The watch has a connection of its own, so a consumer that stalls blocks no other call.
    ///
    /// # Errors
    /// Unusable endpoints. Nothing is sent before [`Watch::next_batch`].
    pub fn watch(&self, options: WatchOptions) -> Result<Watch, Error> {
        let one_channel = Options { channels_per_node: 1, ..self.shared.options.clone() };
        let line = |node: &NodeEndpoint| KvLine::new(&node.name, &node.kv, &one_channel, &self.shared.dialer);
        let nodes = self.shared.nodes.iter().map(|node| Ok((node.name.clone(), line(node)?)));
        Ok(Watch::new(nodes.collect::<Result<_, Error>>()?, options, self.timeout))
    }
}

fn checked_key(key: Bytes) -> Result<Bytes, Error> {
    check_key_length(&key)?;
    Ok(key)
}

const fn check_key_length(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        1..=MAX_KEY_BYTES => Ok(()),
        bytes => Err(Error::KeyLength { bytes }),
    }
}

const fn check_value_length(value: &[u8]) -> Result<(), Error> {
    match value.len() {
        0..=MAX_VALUE_BYTES => Ok(()),
        bytes => Err(Error::ValueLength { bytes }),
    }
}
