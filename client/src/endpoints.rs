//! Where the nodes of a cluster are: a list on the command line, or the routing file that a local fleet keeps.
//!
//! The file is `endpoints.yaml` in the fleet's state folder:
//! ```yaml
//! cluster: demo
//! nodes:
//!   - {name: demo-main-0, kv: "127.0.0.1:7400", admin: "127.0.0.1:7401", http: "127.0.0.1:7402"}
//! ```

use std::{fs, io, path::Path, path::PathBuf};

use serde::Deserialize;
use thermocline_security::{Credentials, Dialer};

/// Why endpoints could not be used.
#[derive(Debug, thiserror::Error)]
pub enum EndpointsError {
    /// An entry of a list that is not `host:kvport:adminport`.
    #[error(
        "invalid endpoint {text:?}; expected a comma-separated list of host:kvport:adminport, e.g. 127.0.0.1:7400:7401, or only the host for these default ports"
    )]
    Entry {
        /// The entry.
        text: String,
    },
    /// No endpoint at all.
    #[error("no endpoint is given; expected a comma-separated list of host:kvport:adminport")]
    Empty,
    /// A routing file without nodes.
    #[error("the cluster has no nodes (the endpoints file {path:?} lists none); create a StoragePool to add nodes")]
    NoNodes {
        /// The file.
        path: PathBuf,
    },
    /// Two nodes of one name.
    #[error("two nodes are named {name:?}; node names must be unique")]
    Duplicate {
        /// The name.
        name: String,
    },
    /// A file that cannot be read.
    #[error("cannot read the endpoints file {path:?}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file that is not a routing file.
    #[error("invalid endpoints file; it needs `nodes`, each with `name`, `kv` and `admin` (host:port)")]
    Parse {
        /// Why, with the line.
        #[source]
        source: serde_yaml::Error,
    },
    /// Several nodes, of which one has no shards: it has all keys to itself.
    #[error("node {name:?} is a standalone node and owns all keys; use it as the only endpoint, or leave it out")]
    StandsAlone {
        /// Its name.
        name: String,
    },
    /// An address that is no `host:port`.
    #[error("the {port} address {address:?} of node {name:?} is invalid; expected host:port")]
    Address {
        /// The node.
        name: String,
        /// Which listener.
        port: &'static str,
        /// The address.
        address: String,
    },
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NodeEndpoint {
    /// Its name; of a list, its `host:kvport` until it has told its own.
    pub name: String,
    /// `host:port` of the data plane.
    pub kv: String,
    /// `host:port` of the control plane.
    pub admin: String,
    /// `host:port` of the admin HTTP listener, where known.
    #[serde(default)]
    pub http: Option<String>,
}

/// The nodes of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoints {
    /// The cluster's name, where known.
    pub cluster: Option<String>,
    nodes: Vec<NodeEndpoint>,
}

#[derive(Debug, Deserialize)]
struct RoutingFile {
    #[serde(default)]
    cluster: Option<String>,
    nodes: Vec<NodeEndpoint>,
}

/// Where the key-value service is by default; the control plane is on the next port.
const KV_PORT: u16 = 7400;

impl Endpoints {
    /// The addresses that these credentials can use, and a dialer for them. Without a client certificate, the admin API of a secured
    /// node is on its client port.
    ///
    /// # Errors
    /// If a file of the credentials is unusable.
    pub fn dialled_with(mut self, credentials: &Credentials) -> Result<(Self, Dialer), crate::Error> {
        if credentials.administers_on_client_port() {
            self.nodes.iter_mut().for_each(|node| node.admin.clone_from(&node.kv));
        }
        let dialer = credentials.dialer(self.nodes.first().map_or("", |node| &node.kv));
        Ok((self, dialer.map_err(|error| crate::Error::Credentials(Box::new(error)))?))
    }

    /// Checks that there is at least one node, that names differ and addresses are `host:port`.
    ///
    /// # Errors
    /// What is wrong, and what is allowed.
    pub fn new(cluster: Option<String>, nodes: Vec<NodeEndpoint>) -> Result<Self, EndpointsError> {
        if nodes.is_empty() {
            return Err(EndpointsError::Empty);
        }
        for (index, node) in nodes.iter().enumerate() {
            if nodes[..index].iter().any(|other| other.name == node.name) {
                return Err(EndpointsError::Duplicate { name: node.name.clone() });
            }
            for (port, address) in [("kv", &node.kv), ("admin", &node.admin)] {
                if !is_host_and_port(address) {
                    return Err(EndpointsError::Address { name: node.name.clone(), port, address: address.clone() });
                }
            }
        }
        Ok(Self { cluster, nodes })
    }

    /// Parses `host:kvport:adminport,...`; an IPv6 host stands in brackets. Ports that are left out are 7400 and the one after it.
    ///
    /// # Errors
    /// The entry that is not understood.
    pub fn parse_list(text: &str) -> Result<Self, EndpointsError> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let nodes = entries.map(parse_entry).collect::<Result<Vec<_>, _>>()?;
        Self::new(None, nodes)
    }

    /// Parses the text of a routing file.
    ///
    /// # Errors
    /// The field that is not understood.
    pub fn parse_yaml(text: &str) -> Result<Self, EndpointsError> {
        let file: RoutingFile = serde_yaml::from_str(text).map_err(|source| EndpointsError::Parse { source })?;
        Self::new(file.cluster, file.nodes)
    }

    /// Reads a routing file.
    ///
    /// # Errors
    /// That it cannot be read, or the field that is not understood.
    pub fn read(path: &Path) -> Result<Self, EndpointsError> {
        let text = fs::read_to_string(path).map_err(|source| EndpointsError::Read { path: path.to_owned(), source })?;
        Self::parse_yaml(&text).map_err(|error| match error {
            EndpointsError::Empty => EndpointsError::NoNodes { path: path.to_owned() },
            other => other,
        })
    }

    /// The nodes, at least one.
    #[must_use]
    pub fn nodes(&self) -> &[NodeEndpoint] {
        &self.nodes
    }
}

fn is_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        let bracketed = host.starts_with('[') && host.ends_with(']');
        !host.is_empty()
            && (bracketed || !host.contains(':'))
            && !host.contains(['/', ' ', '@'])
            && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}

fn parse_entry(entry: &str) -> Result<NodeEndpoint, EndpointsError> {
    let host = match entry.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => &entry[..address.len() + 2],
        None => entry.split(':').next().unwrap_or_default(),
    };
    let ports: Vec<&str> = entry[host.len()..].split(':').collect();
    let ports = match ports.as_slice() {
        [""] => Some((KV_PORT, KV_PORT + 1)),
        ["", kv] => kv.parse::<u16>().ok().and_then(|kv| Some((kv, kv.checked_add(1)?))),
        ["", kv, admin] => kv.parse().ok().zip(admin.parse().ok()),
        _ => None,
    };
    let understood = ports.and_then(|(kv, admin)| {
        let (kv, admin) = (format!("{host}:{kv}"), format!("{host}:{admin}"));
        (is_host_and_port(&kv) && is_host_and_port(&admin)).then(|| NodeEndpoint {
            name: kv.clone(),
            kv,
            admin,
            http: None,
        })
    });
    understood.ok_or_else(|| EndpointsError::Entry { text: entry.to_owned() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_hosts_with_two_ports_each() {
        let endpoints = Endpoints::parse_list("127.0.0.1:7400:7401, [::1]:1:2").unwrap();
        let [first, second] = endpoints.nodes() else { unreachable!("two nodes") };
        assert_eq!((first.kv.as_str(), first.admin.as_str()), ("127.0.0.1:7400", "127.0.0.1:7401"));
        assert_eq!((second.kv.as_str(), second.admin.as_str()), ("[::1]:1", "[::1]:2"));
    }

    #[test]
    fn ports_that_are_left_out_are_those_that_nodes_have_by_default() {
        let endpoints = Endpoints::parse_list("demo-nodes,demo:8400,[::1]").unwrap();
        let ports: Vec<(&str, &str)> = endpoints.nodes().iter().map(|node| (&*node.kv, &*node.admin)).collect();
        let expected =
            [("demo-nodes:7400", "demo-nodes:7401"), ("demo:8400", "demo:8401"), ("[::1]:7400", "[::1]:7401")];
        assert_eq!(ports, expected);
    }

    #[test]
    fn a_bad_entry_is_named_and_says_what_is_allowed() {
        for bad in ["h:", "h:65535", "h:1:2:3", "[::1", "[::1]x", "h:1:x", "h:0:1", ":1:2", "a:b:1:2", "h:1:70000"] {
            let error = Endpoints::parse_list(bad).unwrap_err();
            assert!(matches!(&error, EndpointsError::Entry { text } if text == bad), "{bad}: {error}");
            assert!(error.to_string().contains("host:kvport:adminport"));
        }
        assert!(matches!(Endpoints::parse_list(" ,"), Err(EndpointsError::Empty)));
    }

    #[test]
    fn a_routing_file_carries_names_and_addresses() {
        let endpoints = Endpoints::parse_yaml(
            r#"{cluster: demo, nodes: [
                {name: demo-main-0, kv: "127.0.0.1:7400", admin: "127.0.0.1:7401", http: "127.0.0.1:7402"},
                {name: demo-main-1, kv: "127.0.0.2:7400", admin: "127.0.0.2:7401"}]}"#,
        )
        .unwrap();
        assert_eq!(endpoints.cluster.as_deref(), Some("demo"));
        let http = endpoints.nodes().iter().map(|node| node.http.as_deref()).collect::<Vec<_>>();
        assert_eq!(http, [Some("127.0.0.1:7402"), None]);
    }

    #[test]
    fn a_routing_file_with_a_bad_field_is_refused() {
        let twice = r#"{nodes: [{name: a, kv: "h:1", admin: "h:2"}, {name: a, kv: "h:3", admin: "h:4"}]}"#;
        assert!(matches!(Endpoints::parse_yaml(twice), Err(EndpointsError::Duplicate { .. })));
        let address = r#"{nodes: [{name: a, kv: "h", admin: "h:2"}]}"#;
        assert!(matches!(Endpoints::parse_yaml(address), Err(EndpointsError::Address { port: "kv", .. })));
        assert!(matches!(Endpoints::parse_yaml("nodes: 3"), Err(EndpointsError::Parse { .. })));
    }
}
