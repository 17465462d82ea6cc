//! `CLUSTER`, for clients in cluster mode. Any node serves every key, so each describes itself as the only primary. The libraries that
//! compare the nodes' replies get one primary with the other nodes as its replicas.

use bytes::Bytes;
use crc::{CRC_16_XMODEM, Crc};
use thermocline_structures::Reply;

use super::discovery::Library;
use super::info::fields;
use super::{Session, bulks, count, help, keyword, map};
use crate::error::{Error, Result};
use crate::topology::{Address, Topology};

const FORMS: &[&str] = &["INFO", "KEYSLOT <key>", "MYID", "NODES", "REPLICAS <id>", "SHARDS", "SLOTS"];
const SLOTS: u16 = 16_384;
const LAST_SLOT: u16 = SLOTS - 1;
const DISABLED: Error = Error::fixed("ERR This instance has cluster support disabled");

impl Session {
    pub(super) async fn cluster_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        let (own, name) = (Address::from(self.link.announced_address().ok_or(DISABLED)?), keyword(subcommand));
        let topology = match self.library() {
            Library::Glide => self.shared_topology(own).await,
            Library::Rueidis if matches!(name.as_str(), "slots" | "shards") && self.has_several_addresses().await => {
                self.shared_topology(own).await
            }
            // Their applications all work in standalone mode.
            Library::Rueidis | Library::StackExchange => return Err(DISABLED),
            Library::Other => Topology::single(own),
        };
        match (name.as_str(), args) {
            ("info", []) => Ok(info(&topology)),
            ("keyslot", [key]) => Ok(count(slot_of(key))),
            ("myid", []) => Ok(Reply::bulk(topology.own.id())),
            ("nodes", []) => {
                Ok(Reply::Verbatim(String::from_iter(topology.nodes().map(|node| line(&topology, node) + "\n")).into()))
            }
            ("replicas" | "slaves", [id]) => {
                let replicas = topology.replicas.iter().filter(|_| topology.primary.id() == *id);
                Ok(bulks(replicas.map(|node| line(&topology, node))))
            }
            ("shards", []) => Ok(shards(&topology)),
            ("slots", []) => Ok(slots(&topology)),
            ("help", []) => Ok(help("CLUSTER", FORMS)),
            _ => Err(Error::usage("CLUSTER", subcommand)),
        }
    }
}

/// A node's line in `CLUSTER NODES`.
fn line(topology: &Topology, node: &Address) -> String {
    let (id, Address { host, port }, myself) = (node.id(), node, if *node == topology.own { "myself," } else { "" });
    if *node == topology.primary {
        format!("{id} {host}:{port}@{port} {myself}master - 0 0 1 connected 0-{LAST_SLOT}")
    } else {
        format!("{id} {host}:{port}@{port} {myself}slave {} 0 0 1 connected", topology.primary.id())
    }
}

fn slots(topology: &Topology) -> Reply {
    let node = |node: &Address| {
        Reply::Array(vec![Reply::bulk(node.host.clone()), count(node.port), Reply::bulk(node.id()), map([])])
    };
    Reply::Array(vec![Reply::Array(
        [count(0), count(LAST_SLOT)].into_iter().chain(topology.nodes().map(node)).collect(),
    )])
}

fn shards(topology: &Topology) -> Reply {
    let node = |node: &Address| {
        map([
            ("id", Reply::bulk(node.id())),
            ("port", count(node.port)),
            ("ip", Reply::bulk(node.host.clone())),
            ("endpoint", Reply::bulk(node.host.clone())),
            ("role", Reply::bulk(if *node == topology.primary { "master" } else { "replica" })),
            ("replication-offset", count(0)),
            ("health", Reply::bulk("online")),
        ])
    };
    let slots = Reply::Array(vec![count(0), count(LAST_SLOT)]);
    Reply::Array(vec![map([("slots", slots), ("nodes", Reply::Array(topology.nodes().map(node).collect()))])])
}

fn info(topology: &Topology) -> Reply {
    let text = fields(&[
        ("cluster_state", &"ok"),
        ("cluster_slots_assigned", &SLOTS),
        ("cluster_slots_ok", &SLOTS),
        ("cluster_slots_pfail", &0),
        ("cluster_slots_fail", &0),
        ("cluster_known_nodes", &topology.nodes().count()),
        ("cluster_size", &1),
        ("cluster_current_epoch", &1),
        ("cluster_my_epoch", &1),
    ]);
    Reply::Verbatim(text.into())
}

fn slot_of(key: &[u8]) -> u16 {
    static CRC: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);
    CRC.checksum(hash_tag(key).unwrap_or(key)) % SLOTS
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    rest.iter().position(|byte| *byte == b'}').filter(|length| *length > 0).map(|length| &rest[..length])
}
