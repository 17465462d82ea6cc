//! What the first node that answers says of who owns which keys.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use thermocline_proto::{ZONE_METADATA, v1};
use thermocline_security::HandshakeError;
use tonic::{Code, Response, Status};

use super::call::with_deadline;
use crate::{EndpointsError, Error, NodeEndpoint, connection::Connection, retry::Failure};

/// What the first node said that answered.
#[derive(Debug)]
pub(super) enum Told {
    /// That it has no shards, with its name.
    StandsAlone(String),
    /// Where the first shards are; none where it has shards, but could not say. With the node's zone, if it could say.
    Shards(Vec<v1::ShardRoute>, Option<Bytes>),
}

/// Asks every node at once where the shards are; the first answer counts.
pub(super) async fn ask_first(
    nodes: &[NodeEndpoint],
    connections: &[Connection],
    patience: Duration,
) -> Result<Told, Error> {
    let asked = nodes.iter().zip(connections).map(|(node, connection)| async move {
        let request = with_deadline(v1::RouteRequest::default(), patience);
        let answer = tokio::time::timeout(patience, async { connection.kv.kv().route(request).await }).await;
        (node, answer.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("no response before the deadline"))))
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    let mut silent = Err(Error::Endpoints(EndpointsError::Empty));
    while let Some((node, answer)) = asked.next().await {
        match answer {
            Ok(told) => {
                let zone = zone_of(&told);
                return Ok(Told::Shards(told.into_inner().shards, Some(zone)));
            }
            Err(status) if status.code() == Code::Unimplemented => return Ok(Told::StandsAlone(node.name.clone())),
            // An answer of a node that cannot say at the moment where the shards are.
            Err(status) if matches!(Failure::of(&status), Failure::Answered(Code::Unavailable)) => {
                return Ok(Told::Shards(Vec::new(), None));
            }
            // Another node may already know a new user. If none does, this explains more than a node that is down.
            Err(status) if status.code() == Code::Unauthenticated => {
                silent =
                    Err(Error::Refused { operation: "connect", node: node.name.clone(), source: Box::new(status) });
            }
            Err(_) if silent.as_ref().is_err_and(concerns_credentials) => {}
            Err(status) => {
                let (node, address) = (node.name.clone(), node.kv.clone());
                silent = Err(Error::Silent { node, address, source: Box::new(status) });
            }
        }
    }
    silent
}

/// The zone of the responding node. Empty if it has none.
pub(super) fn zone_of(response: &Response<v1::RouteResponse>) -> Bytes {
    response.metadata().get_bin(ZONE_METADATA).and_then(|zone| zone.to_bytes().ok()).unwrap_or_default()
}

fn concerns_credentials(error: &Error) -> bool {
    match error {
        Error::Silent { source, .. } => {
            HandshakeError::find(&**source).is_some_and(|error| error.is_misconfiguration())
        }
        other => matches!(other, Error::Refused { .. }),
    }
}
