//! The sockets of a node. They are bound before anything else: an address that is taken is found out while it costs nothing. They
//! listen once the node can answer: until then whoever calls is refused at once and asks another node, instead of waiting here.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use super::{NodeError, address_family};
use crate::config::Settings;
use crate::ready_file::Addresses;

/// Connections that wait to be taken, as the standard library has it.
const BACKLOG: u32 = 1024;

/// Something for each address of a node.
pub(super) struct Each<T> {
    pub(super) kv: T,
    pub(super) admin: T,
    pub(super) http: T,
    pub(super) peer: Option<T>,
    pub(super) redis: Option<T>,
}

/// Sockets that are bound.
pub(super) type Bound = Each<Socket>;
/// Sockets that listen.
pub(super) type Listeners = Each<TcpListener>;

/// A socket that is bound.
pub(super) struct Socket {
    field: &'static str,
    address: SocketAddr,
    socket: TcpSocket,
}

impl Bound {
    pub(super) fn bind(settings: &Settings) -> Result<Self, NodeError> {
        let in_ipv6_pod = address_family::is_ipv6_pod();
        let bind = |field, address| Socket::bind(field, address, in_ipv6_pod);
        Ok(Self {
            kv: bind("listen.kv", settings.listen_kv)?,
            admin: bind("listen.admin", settings.listen_admin)?,
            http: bind("listen.http", settings.listen_http)?,
            peer: settings.listen_peer.map(|address| bind("listen.peer", address)).transpose()?,
            redis: None,
        })
    }

    pub(super) fn with_redis(self, address: Option<SocketAddr>) -> Result<Self, NodeError> {
        let bind = |address| Socket::bind("redis.listen", address, address_family::is_ipv6_pod());
        Ok(Self { redis: address.map(bind).transpose()?, ..self })
    }

    /// Where they listen, with the ports that the system chose.
    pub(super) fn addresses(&self) -> Addresses {
        Addresses {
            kv: self.kv.address,
            admin: self.admin.address,
            http: self.http.address,
            peer: self.peer.as_ref().map(|peer| peer.address),
        }
    }

    pub(super) fn listen(self) -> Result<Listeners, NodeError> {
        Ok(Each {
            kv: self.kv.listen()?,
            admin: self.admin.listen()?,
            http: self.http.listen()?,
            peer: self.peer.map(Socket::listen).transpose()?,
            redis: self.redis.map(Socket::listen).transpose()?,
        })
    }
}

impl Socket {
    fn bind(field: &'static str, address: SocketAddr, in_ipv6_pod: bool) -> Result<Self, NodeError> {
        let bound = || -> std::io::Result<_> {
            let socket = address_family::bind(address, in_ipv6_pod)?;
            Ok((socket.local_addr()?, socket))
        };
        let (address, socket) = bound().map_err(|source| NodeError::Bind { field, address, source })?;
        Ok(Self { field, address, socket })
    }

    fn listen(self) -> Result<TcpListener, NodeError> {
        let Self { field, address, socket } = self;
        socket.listen(BACKLOG).map_err(|source| NodeError::Bind { field, address, source })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn whoever_calls_a_node_that_cannot_answer_yet_is_refused_and_does_not_wait() {
        let bound = Socket::bind("listen.kv", SocketAddr::from(([127, 0, 0, 1], 0)), false).unwrap();
        let address = bound.address;
        let refused = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        let _listens = bound.listen().unwrap();
        TcpStream::connect(address).await.unwrap();
    }
}
