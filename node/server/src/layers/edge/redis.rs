//! Connects the Redis proxy to the edge's cache and to the Active layer.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{self, Sender};
use futures::stream::{self, StreamExt};
use thermocline_edge::{Connection, Invalidation, Traffic};
use thermocline_proto::v1;
use thermocline_redis::{Cache, Cached, Checkpoint, Failure, Forwarded, Link, Pending, Relayed, Sessions, Tunnel};
use thermocline_shard::program::entry_of;
use thermocline_structures::Protocol;
use tonic::{Code, Request, Response, Status, Streaming};

use super::EdgeService;

/// The buffers of a busy connection, with its window.
const SESSION_BYTES: usize = Traffic::Sessions.window() as usize + (64 << 10);

impl Cache for EdgeService {
    fn now(&self) -> Duration {
        self.edge.now()
    }

    fn get(&self, key: &Bytes, since: Duration) -> Option<Cached> {
        let found = self.edge.get_or_load(key, self.redis_staleness_ms, since)?;
        Some(Cached { entry: found.record.map(entry_of), ttl_ms: found.ttl_ms })
    }

    fn count(&self, key: &Bytes, is_hit: bool) {
        self.edge.count_read(key, is_hit);
    }

    fn invalidate(&self, keys: Vec<Bytes>) {
        self.edge.invalidate(&Invalidation::Keys(keys));
    }
}

impl Sessions for EdgeService {
    fn open(&self, link: &dyn Link, uses_tls: bool) -> Pending<'_, Tunnel> {
        let (announced_host, port) = link.announced_address().unwrap_or_default();
        let client =
            v1::RelayedClient { address: link.address(), uses_tls, announced_host, announced_port: port.into() };
        Box::pin(async move {
            let held = self.streams.open_stream(SESSION_BYTES);
            let held = held.map_err(|_| Failure::Refused("max number of clients reached".to_owned()))?;
            let opened = self.edge.upstream().open(Traffic::Sessions, client, None, start).await;
            let ((commands, messages), lease) = opened.map_err(refusal)?;
            // A failure closes the connection: an error reply would not tell which commands have run.
            let replies = stream::unfold((messages, lease, held), |(mut messages, lease, held)| async move {
                let relayed = decode(messages.message().await.ok()??);
                Some((relayed, (messages, lease, held)))
            });
            Ok(Tunnel { commands, replies: replies.boxed() })
        })
    }
}

async fn start(
    to: Connection,
    client: Request<v1::RelayedClient>,
) -> Result<Response<(Sender<Forwarded>, Streaming<v1::RelayedReplies>)>, Status> {
    let (sender, commands) = mpsc::channel(0);
    let first = v1::RelayedCommands { client: Some(client.into_inner()), ..Default::default() };
    let response = to.redis().relay_session(stream::iter([first]).chain(commands.map(encode))).await?;
    Ok(response.map(|replies| (sender, replies)))
}

fn refusal(status: Status) -> Failure {
    match status.code() {
        // A secured node denies the methods that it does not know.
        Code::Unimplemented | Code::PermissionDenied => Failure::Refused(format!(
            "the edge needs the role edge, and Active nodes of its own release with a Redis port: {}",
            status.code()
        )),
        Code::ResourceExhausted => Failure::Refused(status.message().to_owned()),
        _ => Failure::Unavailable(status.message().to_owned()),
    }
}

fn encode(Forwarded { data, consumed_bytes, has_ended }: Forwarded) -> v1::RelayedCommands {
    v1::RelayedCommands { client: None, data, consumed_bytes, ended: has_ended }
}

fn decode(v1::RelayedReplies { data, consumed_bytes, logged_in, checkpoint }: v1::RelayedReplies) -> Relayed {
    let checkpoint = checkpoint.map(|state| Checkpoint {
        received_bytes: state.received_bytes,
        database: state.database as u8,
        protocol: if state.resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
        readable: state.readable,
    });
    Relayed { data: data.into(), consumed_bytes, is_logged_in: logged_in, checkpoint }
}
