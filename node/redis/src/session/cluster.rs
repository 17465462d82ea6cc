//! `CLUSTER`, for clients in cluster mode. Any node serves every key, so each describes itself as the only primary.

use bytes::Bytes;
use crc::{CRC_16_XMODEM, Crc};
use thermocline_structures::Reply;

use super::info::fields;
use super::{Session, count, help, keyword, map};
use crate::error::{Error, Result};

const FORMS: &[&str] = &["INFO", "KEYSLOT <key>", "MYID", "NODES", "REPLICAS <id>", "SHARDS", "SLOTS"];
const SLOTS: u16 = 16_384;
const LAST_SLOT: u16 = SLOTS - 1;
/// The `lib-name`s of StackExchange.Redis, rueidis and valkey-go. They switch to cluster mode if `CLUSTER` succeeds, and then refuse
/// commands across slots themselves. Their applications all work in standalone mode.
const PROBING_LIBRARIES: [&str; 3] = ["SE.Redis", "rueidis", "valkey"];
const DISABLED: Error = Error::fixed("ERR This instance has cluster support disabled");

impl Session {
    pub(super) fn cluster_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        let is_probing = PROBING_LIBRARIES.contains(&self.client.details.lock().library.as_str());
        let primary = Primary::at(self.link.announced_address().filter(|_| !is_probing).ok_or(DISABLED)?);
        match (keyword(subcommand).as_str(), args) {
            ("info", []) => Ok(info()),
            ("keyslot", [key]) => Ok(count(slot_of(key))),
            ("myid", []) => Ok(Reply::bulk(primary.id)),
            ("nodes", []) => Ok(primary.nodes()),
            ("replicas" | "slaves", [_]) => Ok(Reply::Array(Vec::new())),
            ("shards", []) => Ok(primary.shards()),
            ("slots", []) => Ok(primary.slots()),
            ("help", []) => Ok(help("CLUSTER", FORMS)),
            _ => Err(Error::usage("CLUSTER", subcommand)),
        }
    }
}

struct Primary {
    id: String,
    host: String,
    port: u16,
}

impl Primary {
    fn at((host, port): (String, u16)) -> Self {
        Self { id: thermocline_lua::sha1_hex(format!("{host}:{port}").as_bytes()), host, port }
    }

    fn nodes(self) -> Reply {
        let Self { id, host, port } = self;
        Reply::Verbatim(format!("{id} {host}:{port}@{port} myself,master - 0 0 1 connected 0-{LAST_SLOT}\n").into())
    }

    fn slots(self) -> Reply {
        let node = Reply::Array(vec![Reply::bulk(self.host), count(self.port), Reply::bulk(self.id), map([])]);
        Reply::Array(vec![Reply::Array(vec![count(0), count(LAST_SLOT), node])])
    }

    fn shards(self) -> Reply {
        let node = map([
            ("id", Reply::bulk(self.id)),
            ("port", count(self.port)),
            ("ip", Reply::bulk(self.host.clone())),
            ("endpoint", Reply::bulk(self.host)),
            ("role", Reply::bulk("master")),
            ("replication-offset", count(0)),
            ("health", Reply::bulk("online")),
        ]);
        let slots = Reply::Array(vec![count(0), count(LAST_SLOT)]);
        Reply::Array(vec![map([("slots", slots), ("nodes", Reply::Array(vec![node]))])])
    }
}

fn info() -> Reply {
    let text = fields(&[
        ("cluster_state", &"ok"),
        ("cluster_slots_assigned", &SLOTS),
        ("cluster_slots_ok", &SLOTS),
        ("cluster_slots_pfail", &0),
        ("cluster_slots_fail", &0),
        ("cluster_known_nodes", &1),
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
