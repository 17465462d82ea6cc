//! Serves the Redis protocol on one connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use thermocline_redis::{AuditCompletion, Frontend, Link, Stream};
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

/// On a secured node, the connection uses TLS if the client starts a handshake.
pub(crate) async fn serve(
    frontend: Arc<Frontend>,
    security: Option<Arc<Security>>,
    announcement: Arc<Announcement>,
    mut connection: Connection,
) {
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
    let Some(security) = security else { return frontend.serve(Box::new(connection), link, None).await };
    let mut peer = Peer::plaintext(Port::Client, address);
    let stream: Box<dyn Stream> = match connection.peek().await {
        Ok(TLS_RECORD) => match Box::pin(peer.accept_tls(&security, connection)).await {
            Some(stream) => {
                let server_name = stream.get_ref().1.server_name().map(str::to_owned);
                link.tls = Some(Tls { security: Arc::clone(&security), server_name });
                Box::new(stream)
            }
            None => return,
        },
        Ok(_) => Box::new(connection),
        Err(_) => return,
    };
    frontend.serve(stream, link, Some(Box::new(RedisGate::new(security, peer)))).await;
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
        let local = self.local_address?;
        let ip = local.ip().to_string();
        let host = match (&*self.announcement, &self.tls) {
            (Announcement::Disabled, _) => return None,
            (Announcement::Host(host), _) => host.clone(),
            (Announcement::Automatic { .. }, None) => ip,
            // The client checks the certificate against this host. Unlike the node's name, its own resolves wherever it runs.
            (Announcement::Automatic { advertised }, Some(Tls { security, server_name })) => {
                security.certified_host([&ip].into_iter().chain(server_name).chain(advertised).map(String::as_str))
            }
        };
        Some((host, local.port()))
    }

    fn audit(&self, user: Option<&str>, action: &str, resource: String) -> Option<AuditCompletion> {
        let mut entry = Entry::of_command(self.address, action);
        user.unwrap_or(ANONYMOUS).clone_into(&mut entry.user);
        entry.resource = resource;
        Some(Box::new(move |error: Option<&str>| {
            entry.finish(match error {
                None => Outcome::Ok,
                Some(code @ ("NOAUTH" | "NOPERM")) => Outcome::Denied(code.to_owned()),
                Some(code) => Outcome::Failed(code.to_owned()),
            });
        }))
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
