//! Finds all nodes of a cluster from any of its addresses: [`survey`] decides, and this module sends the requests.
//!
//! Every request is read-only and is understood by all released nodes. Requests run concurrently, so unresponsive nodes delay a
//! command by about one timeout in total.

mod address;
mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use thermocline_client::{Authenticated, Dialer, Endpoints, NodeEndpoint, Options};
use thermocline_proto::{
    CLUSTER_METADATA, FIRST_OWN_KEY,
    replica::v1::{GreetRequest, NodeRecord, replicas_client::ReplicasClient},
    v1::{RouteRequest, ShardRoute, kv_client::KvClient},
};
use tokio::time::timeout;
use tonic::{Status, transport::Endpoint};

use self::{
    address::Seed,
    survey::{Member, Request, Response, Survey},
};
use super::node::{Node, admin_client, read_status};
use crate::CommandError;

/// The largest page of routes that a node returns.
const ROUTES_PER_PAGE: u32 = 1000;
/// Keep-alive pings end a long stream, such as that of a tier move, when its node vanishes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds the members of the cluster behind `given`. Returns early once the node with the id `wanted` has responded.
///
/// # Errors
/// If the given addresses do not belong to one cluster.
pub(super) async fn discover(
    (given, dialer): (Endpoints, Dialer),
    options: &Options,
    wanted: Option<u64>,
) -> Result<Vec<Node>, CommandError> {
    let mut survey = Survey::new(join_all(given.nodes().iter().map(|node| resolve(node, options.timeout))).await);
    let mut channels = Channels { by_address: BTreeMap::new(), options, dialer };
    let mut sent = BTreeSet::new();
    let mut in_flight = FuturesUnordered::new();
    while !wanted.is_some_and(|id| survey.has_reached(id)) {
        let mut requests = &survey.requests() - &sent;
        if requests.is_empty() && in_flight.is_empty() {
            requests = &survey.follow_ups() - &sent;
        }
        for request in requests {
            sent.insert(request.clone());
            in_flight.push(send(channels.to(request.address()), request, options));
        }
        let Some(response) = in_flight.next().await else { break };
        survey.record(response);
    }
    let node = |Member { id, endpoint, status, displaced, forwarded }| {
        let admin = channels.to(&endpoint.admin).ok().filter(|_| !displaced);
        Node { id, endpoint, forwarded, admin, probed: Some(status), timeout: options.timeout }
    };
    Ok(survey.members()?.into_iter().map(node).collect())
}

/// A failed lookup is reported by the attempt to connect.
async fn resolve(given: &NodeEndpoint, limit: Duration) -> Seed {
    let found = timeout(limit, tokio::net::lookup_host(given.kv.as_str())).await.ok().and_then(Result::ok);
    let ips: BTreeSet<IpAddr> = found.into_iter().flatten().map(|address| address.ip()).collect();
    let host = |ip: IpAddr| if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
    Seed::new(given.clone(), &ips.into_iter().map(host).collect::<Vec<_>>())
}

/// One channel per address, so that a command keeps the connection on which it identified a node.
struct Channels<'a> {
    by_address: BTreeMap<String, Authenticated>,
    options: &'a Options,
    dialer: Dialer,
}

impl Channels<'_> {
    fn to(&mut self, address: &str) -> Result<Authenticated, Status> {
        if let Some(channel) = self.by_address.get(address) {
            return Ok(channel.clone());
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| Status::unavailable(format!("the address {address:?} is invalid: {error}")))?
            .connect_timeout(self.options.connect_timeout)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
        let channel = self.dialer.authenticate(self.dialer.channel(endpoint));
        self.by_address.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

/// Only a failed status request is reported. The other requests merely locate nodes, and fail as empty responses.
async fn send(channel: Result<Authenticated, Status>, request: Request, options: &Options) -> Response {
    let limit = options.timeout;
    match request {
        Request::Status { admin } => {
            let status = within(limit, async { read_status(admin_client(channel?)).await }).await;
            Response::Status { admin, status: status.map(|response| Box::new(response.into_inner())) }
        }
        Request::AllRoutes { kv } => {
            Response::Routes { kv, routes: within(limit, all_routes(channel)).await.unwrap_or_default() }
        }
        Request::Route { kv, key } => {
            Response::Routes { kv, routes: within(limit, routes(channel, key, 1)).await.unwrap_or_default() }
        }
        Request::AddressBook { cluster, .. } => {
            Response::AddressBook(within(limit, address_book(channel, cluster)).await.unwrap_or_default())
        }
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let outcome = timeout(limit, Box::pin(call)).await;
    let outcome = outcome.unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("timed out after {limit:?}"))));
    outcome.inspect_err(|status| tracing::debug!(%status, "a discovery request failed"))
}

async fn all_routes(channel: Result<Authenticated, Status>) -> Result<Vec<ShardRoute>, Status> {
    let (mut all, mut key) = (Vec::new(), Bytes::new());
    loop {
        let page = routes(channel.clone(), key.clone(), ROUTES_PER_PAGE).await?;
        let next = page.last().map(|route| route.end.clone());
        all.extend(page);
        match next {
            Some(next) if next > key && &next[..] < FIRST_OWN_KEY => key = next,
            _ => return Ok(all),
        }
    }
}

async fn routes(channel: Result<Authenticated, Status>, key: Bytes, limit: u32) -> Result<Vec<ShardRoute>, Status> {
    Ok(KvClient::new(channel?).route(RouteRequest { key, limit }).await?.into_inner().shards)
}

/// A greeting without a sender changes nothing on the node.
async fn address_book(channel: Result<Authenticated, Status>, cluster: String) -> Result<Vec<NodeRecord>, Status> {
    let mut request = tonic::Request::new(GreetRequest { from: None });
    let cluster = cluster.parse().map_err(|_| Status::invalid_argument("the cluster id is not valid metadata"))?;
    request.metadata_mut().insert(CLUSTER_METADATA, cluster);
    Ok(ReplicasClient::new(channel?).greet(request).await?.into_inner().nodes)
}
