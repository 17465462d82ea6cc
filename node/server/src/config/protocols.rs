//! Checks the settings of the client protocols. Pure.

use thermocline_node_config::NodeFile;

use super::ByteSize;
use super::amounts::size;
use super::error::Problems;

const MAX_HOST_BYTES: usize = 253;

/// The replies on which different clients have different expectations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Protocols {
    /// The size limit of a BatchGet response, for a call that states none.
    pub(crate) batch_get_limit: Option<ByteSize>,
    pub(crate) announcement: Announcement,
}

/// How the Redis commands `CLUSTER` and `SENTINEL` name the cluster and the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Announcement {
    pub(crate) cluster: String,
    /// Whether `CLUSTER` fails.
    pub(crate) disables_cluster_mode: bool,
    /// Without it, the host depends on the connection.
    pub(crate) host: Option<String>,
    /// The node's own DNS name.
    pub(crate) advertised: Option<String>,
}

pub(super) fn check(problems: &mut Problems, file: &NodeFile) -> Protocols {
    let batch_get_limit =
        file.batch_get_limit.as_ref().and_then(|text| size(problems, "batchGetLimit", text, ByteSize::new(1)));
    let host = &file.redis_cluster.announced_host;
    if let Some(host) = host.as_ref().filter(|host| !is_host(host)) {
        problems.add(
            "redisCluster.announcedHost",
            format!("is {host:?}"),
            "a DNS name or an IP address, without a port",
        );
    }
    let announcement = Announcement {
        cluster: file.config.cluster.clone(),
        disables_cluster_mode: file.redis_cluster.enabled == Some(false),
        host: host.clone(),
        advertised: file.config.shards.as_ref().and_then(|shards| shards.advertise.clone()),
    };
    Protocols { batch_get_limit, announcement }
}

/// It accepts all that the CRD does, so that no valid object keeps a node from starting. A single colon would precede a port.
fn is_host(text: &str) -> bool {
    (1..=MAX_HOST_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(&byte))
        && text.matches(':').count() != 1
}
