//! The nodes that a command inspects or changes, and calls to their admin API.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use thermocline_client::{Authenticated, Client, NodeEndpoint, Options};
use thermocline_proto::v1::{NodeStatus, StatusRequest};
use tonic::{Response, Status};

use crate::{CommandError, ExitCode, answers::Answers};

/// The admin API, with the command's login.
pub type AdminClient = thermocline_proto::v1::admin_client::AdminClient<Authenticated>;

pub(super) fn admin_client(channel: Authenticated) -> AdminClient {
    AdminClient::new(channel).max_decoding_message_size(Options::default().max_message_bytes)
}

/// One node, which may be unreachable.
#[derive(Debug)]
pub struct Node {
    /// Its id, or 0 if it is standalone or unidentified.
    pub id: u64,
    /// Its name, and the addresses that are used to reach it.
    pub endpoint: NodeEndpoint,
    /// Whether it responded at a given address but not at the one it advertises.
    pub forwarded: bool,
    pub(super) admin: Option<Authenticated>,
    /// The outcome of discovery's status request. A node that failed it is not waited for again.
    pub(super) probed: Option<Result<NodeStatus, Status>>,
    pub(super) timeout: Duration,
}

impl Node {
    /// The client's endpoints, without discovery. A node has an id if a known route names its address.
    pub(crate) fn all_of(client: &Client, timeout: Duration) -> Vec<Self> {
        let routes = client.routes();
        let replicas = routes.iter().flat_map(|route| &route.replicas);
        let ids: BTreeMap<&str, u64> = replicas.map(|replica| (replica.kv.as_str(), replica.node)).collect();
        let node = |(index, endpoint): (usize, &NodeEndpoint)| Self {
            id: ids.get(endpoint.kv.as_str()).copied().unwrap_or(0),
            endpoint: endpoint.clone(),
            forwarded: false,
            admin: client.admin_channel(index),
            probed: None,
            timeout,
        };
        client.nodes().iter().enumerate().map(node).collect()
    }

    /// Identifies the node by its status.
    pub(super) async fn probe(self) -> Self {
        let read = Box::pin(async { read_status(self.admin()?).await });
        let status = match tokio::time::timeout(self.timeout, read).await {
            Ok(response) => response.map(Response::into_inner),
            Err(_elapsed) => Err(Status::deadline_exceeded(format!("timed out after {:?}", self.timeout))),
        };
        Self { id: status.as_ref().map_or(self.id, |status| status.node_id), probed: Some(status), ..self }
    }

    /// The admin API without a timeout, for streams that reconnect.
    ///
    /// # Errors
    /// If the node has no usable address.
    pub fn admin(&self) -> Result<AdminClient, Status> {
        self.channel().map(admin_client)
    }

    /// The connection of [`admin`](Self::admin), for the other services on it.
    ///
    /// # Errors
    /// If the node has no usable address.
    pub fn channel(&self) -> Result<Authenticated, Status> {
        let unusable =
            || self.failure().cloned().unwrap_or_else(|| Status::unavailable("the node has no admin address"));
        self.admin.clone().ok_or_else(unusable)
    }

    /// Why the node did not respond during discovery.
    pub(super) fn failure(&self) -> Option<&Status> {
        self.probed.as_ref()?.as_ref().err()
    }

    /// Calls the admin API within the timeout.
    ///
    /// # Errors
    /// If the node returns an error or does not respond.
    pub async fn call<T, F, Answer>(&self, operation: &'static str, call: F) -> Result<T, CommandError>
    where
        F: FnOnce(AdminClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        // The errors put "node" before the name, and a node of unknown name is already called "node ID".
        let node = || self.endpoint.name.trim_start_matches("node ").to_owned();
        let failed = |status| CommandError::Admin { operation, node: node(), source: Box::new(status) };
        let admin = self.failure().cloned().map_or_else(|| self.admin(), Err).map_err(failed)?;
        match tokio::time::timeout(self.timeout, call(admin)).await {
            Ok(response) => response.map(Response::into_inner).map_err(failed),
            Err(_elapsed) => Err(CommandError::AdminDeadline { operation, node: node(), timeout: self.timeout }),
        }
    }

    /// The node's status, from discovery if that has read it.
    ///
    /// # Errors
    /// If the node returns an error or does not respond.
    pub async fn status(&self) -> Result<NodeStatus, CommandError> {
        match &self.probed {
            Some(Ok(status)) => Ok(status.clone()),
            _ => self.call("status", read_status).await,
        }
    }
}

/// The nodes that a command addresses.
#[derive(Debug)]
pub struct Nodes {
    /// Each node once.
    pub all: Vec<Node>,
    /// Whether `--no-discovery` may have left members out.
    pub(super) restricted: bool,
}

impl Nodes {
    /// Calls every node concurrently.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn call<T, F, Answer>(&self, operation: &'static str, call: F) -> Result<Answers<T>, CommandError>
    where
        F: Fn(AdminClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.each(|node| node.call(operation, &call)).await
    }

    /// Runs a request for every node concurrently.
    ///
    /// # Errors
    /// If it fails for every node.
    pub async fn each<'a, T, Outcome>(
        &'a self,
        request: impl FnMut(&'a Node) -> Outcome,
    ) -> Result<Answers<T>, CommandError>
    where
        Outcome: Future<Output = Result<T, CommandError>>,
    {
        let outcomes = join_all(self.all.iter().map(request)).await;
        Answers::of(self.all.iter().zip(outcomes), self.restricted)
    }

    /// Every node's status.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn statuses(&self) -> Result<Answers<NodeStatus>, CommandError> {
        self.each(Node::status).await
    }

    /// Checks that discovery, if it ran, reached a node.
    ///
    /// # Errors
    /// If no node responded.
    pub async fn require_any(&self) -> Result<(), CommandError> {
        if self.all.iter().all(|node| node.failure().is_some()) { self.statuses().await.map(drop) } else { Ok(()) }
    }

    /// The status of each of [`Self::all`], as the precondition of a change that must reach every node.
    ///
    /// # Errors
    /// If any node does not respond.
    pub async fn require_all(&self, change: &str) -> Result<Vec<NodeStatus>, CommandError> {
        let Answers { told, coverage } = self.statuses().await?;
        if coverage.is_complete() {
            return Ok(told.into_iter().map(|(_, status)| status).collect());
        }
        Err(CommandError::Fleet {
            attempted: change.to_owned(),
            detail: format!(
                "{}; nothing was changed; to change only some nodes, name them in --endpoints and pass --no-discovery",
                coverage.failures().collect::<Vec<_>>().join("; ")
            ),
            code: ExitCode::Unavailable,
        })
    }
}

pub(super) async fn read_status(mut admin: AdminClient) -> Result<Response<NodeStatus>, Status> {
    let mut stream = admin.status(StatusRequest { interval_ms: 0, once: true }).await?.into_inner();
    let status = stream.message().await?;
    status.map(Response::new).ok_or_else(|| Status::internal("the status stream ended without a message"))
}
