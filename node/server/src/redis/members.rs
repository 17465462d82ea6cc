//! The address of this node's Redis listener, and the messages by which the nodes learn each other's.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use thermocline_proto::replica::v1 as wire;
use thermocline_redis::{Handshake, Inquiry, Member};
use tokio::net::lookup_host;
use tokio::time::timeout;

const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The IP address of a listener. One that is bound to all addresses, as in a pod, has that of the node's advertised name.
pub(super) async fn own_ip(bound: SocketAddr, advertised: Option<&str>) -> Option<IpAddr> {
    if !bound.ip().is_unspecified() {
        return Some(bound.ip());
    }
    let resolved = timeout(LOOKUP_TIMEOUT, lookup_host((advertised?, 0))).await.ok()?.ok()?;
    // The name may still have the address of an earlier pod, or be that of a proxy. Only a local address can be bound.
    let mut local = resolved.filter(|address| UdpSocket::bind(address).is_ok());
    local.find(|address| bound.is_ipv6() || address.is_ipv4()).map(|address| address.ip())
}

pub(super) fn encode_inquiry(Inquiry { master_names, handshake }: Inquiry) -> wire::DescribeListenerRequest {
    let handshake = handshake.map(|Handshake { ip, library, min_age, max_age }| wire::Handshake {
        ip,
        library,
        min_age_ms: min_age.as_millis() as u64,
        max_age_ms: max_age.as_millis() as u64,
    });
    wire::DescribeListenerRequest { master_names, handshake }
}

pub(super) fn decode_inquiry(request: wire::DescribeListenerRequest) -> Inquiry {
    let handshake = request.handshake.map(|wire::Handshake { ip, library, min_age_ms, max_age_ms }| Handshake {
        ip,
        library,
        min_age: Duration::from_millis(min_age_ms),
        max_age: Duration::from_millis(max_age_ms),
    });
    Inquiry { master_names: request.master_names, handshake }
}

pub(super) fn encode(Member { ip, name, port, started_ms, has_handshake }: Member) -> wire::RedisListener {
    wire::RedisListener { ip, name, port: port.into(), started_ms, has_handshake }
}

pub(super) fn decode(
    wire::RedisListener { ip, name, port, started_ms, has_handshake }: wire::RedisListener,
) -> Option<Member> {
    Some(Member { ip, name, port: port.try_into().ok()?, started_ms, has_handshake })
}
