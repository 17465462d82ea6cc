//! Serves the Redis protocol on one connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use thermocline_redis::{AuditCompletion, Frontend, Gate, Link, Proxy, Stream};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::Connection;
use super::activity::{Activity, OpenRequest};
use crate::audit::{ANONYMOUS, Entry, Outcome};
use crate::config::Announcement;
use crate::security::handshake::{Peer, TLS_RECORD};
use crate::security::{Port, RedisGate, Security};

/// The protocol has no server-side ping, so TCP must find the clients that have vanished.
const KEEPALIVE: Duration = Duration::from_secs(60);

pub(crate) async fn serve(
    frontend: Arc<Frontend>,
    security: Option<Arc<Security>>,
    announcement: Arc<Announcement>,
    connection: Connection,
) {
    let Some(Accepted { stream, link, gate }) = accept(security, announcement, connection).await else { return };
    frontend.serve(stream, link, gate).await;
}

/// As [`serve`], on an edge. The Active node checks the login.
pub(crate) async fn relay(
    proxy: Proxy,
    security: Option<Arc<Security>>,
    announcement: Arc<Announcement>,
    connection: Connection,
) {
    let Some(Accepted { stream, link, .. }) = accept(security, announcement, connection).await else { return };
    let uses_tls = link.tls.is_some();
    proxy.serve(stream, link, uses_tls).await;
}

struct Accepted {
    stream: Box<dyn Stream>,
    link: Box<Tracked>,
    gate: Option<Box<dyn Gate>>,
}

/// On a secured node, the connection uses TLS if the client starts a handshake.
async fn accept(
    security: Option<Arc<Security>>,
    announcement: Arc<Announcement>,
    mut connection: Connection,
) -> Option<Accepted> {
    connection.keep_alive(KEEPALIVE);
    let (info, canonical) =
        (connection.connect_info(), |one: SocketAddr| SocketAddr::new(one.ip().to_canonical(), one.port()));
    let (address, local_address) = (info.remote_addr().map(canonical), info.local_addr().map(canonical));
    let mut link = Box::new(Tracked {
        address,
        local_address,
        announcement,
        tls: None,
        activity: Arc::clone(&connection.activity),
        request: None,
    });
    let Some(security) = security else { return Some(Accepted { stream: Box::new(connection), link, gate: None }) };
    let mut peer = Peer::plaintext(Port::Client, address);
    let stream: Box<dyn Stream> = if connection.peek().await.ok()? == TLS_RECORD {
        let stream = Box::pin(peer.accept_tls(&security, connection)).await?;
        let server_name = stream.get_ref().1.server_name().map(str::to_owned);
        link.tls = Some(Tls { security: Arc::clone(&security), server_name });
        Box::new(stream)
    } else {
        Box::new(connection)
    };
    Some(Accepted { stream, link, gate: Some(Box::new(RedisGate::new(security, peer))) })
}

/// Starts the audit entry of a command.
pub(crate) fn audit(
    address: Option<SocketAddr>,
    user: Option<&str>,
    action: &str,
    resource: String,
) -> AuditCompletion {
    let mut entry = Entry::of_command(address, action);
    user.unwrap_or(ANONYMOUS).clone_into(&mut entry.user);
    entry.resource = resource;
    Box::new(move |error: Option<&str>| {
        entry.finish(match error {
            None => Outcome::Ok,
            Some(code @ ("NOAUTH" | "NOPERM")) => Outcome::Denied(code.to_owned()),
            Some(code) => Outcome::Failed(code.to_owned()),
        });
    })
}

struct Tracked {
    address: Option<SocketAddr>,
    local_address: Option<SocketAddr>,
    announcement: Arc<Announcement>,
    tls: Option<Tls>,
    activity: Arc<Activity>,
    request: Option<OpenRequest>,
}

struct Tls {
    security: Arc<Security>,
    /// The name that the client has asked for in its handshake.
    server_name: Option<String>,
}

impl Link for Tracked {
    fn address(&self) -> String {
        self.address.map(|address| address.to_string()).unwrap_or_default()
    }

    fn announced_address(&self) -> Option<(String, u16)> {
        self.own_address().filter(|_| !self.announcement.disables_cluster_mode)
    }

    fn own_address(&self) -> Option<(String, u16)> {
        let local = self.local_address?;
        let ip = local.ip().to_string();
        let host = match (&*self.announcement, &self.tls) {
            (Announcement { host: Some(host), .. }, _) => host.clone(),
            (_, None) => ip,
            // The client checks the certificate against this host. Unlike the node's name, its own resolves wherever it runs.
            (Announcement { advertised, .. }, Some(Tls { security, server_name })) => {
                security.certified_host([&ip].into_iter().chain(server_name).chain(advertised).map(String::as_str))
            }
        };
        Some((host, local.port()))
    }

    fn server_name(&self) -> Option<&str> {
        self.tls.as_ref()?.server_name.as_deref()
    }

    fn audit(&self, user: Option<&str>, action: &str, resource: String) -> Option<AuditCompletion> {
        Some(audit(self.address, user, action, resource))
    }

    fn shutdown(&self) -> CancellationToken {
        self.activity.shutdown.clone()
    }

    fn admit(&mut self) {
        self.activity.complete_handshake();
    }

    fn set_busy(&mut self, is_busy: bool) {
        if is_busy != self.request.is_some() {
            self.request = is_busy.then(|| self.activity.start_request());
        }
    }
}
