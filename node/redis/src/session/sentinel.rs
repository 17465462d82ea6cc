//! `SENTINEL`. Every node is a sentinel too, and knows the cluster's primary as the master of any name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_structures::{Reply, glob_matches};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::client::label;
use super::discovery::MAX_AGE;
use super::{Session, bulks, help, keyword, map};
use crate::clients::Client;
use crate::error::{Error, Result};
use crate::topology::{Address, Topology};
use crate::{Frontend, Message, Topic};

const FORMS: &[&str] =
    &["GET-MASTER-ADDR-BY-NAME <name>", "MASTER <name>", "MASTERS", "MYID", "REPLICAS <name>", "SENTINELS <name>"];
const SWITCH_CHANNEL: &str = "+switch-master";
/// The channels to which Sentinel clients subscribe. They need no permission.
const CHANNELS: [&str; 7] =
    [SWITCH_CHANNEL, "+reboot", "+sdown", "-sdown", "+sentinel", "+slave", "+slave-reconf-done"];
/// The name in Sentinel's example configuration. redis-py looks for its name in `SENTINEL MASTERS`, and never sends it.
const USUAL_NAME: &str = "mymaster";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a Sentinel client.
#[derive(Default)]
pub(super) struct Sentinel {
    /// The master that it was last given.
    master: Option<Address>,
    reporter: Option<AbortOnDropHandle<()>>,
}

pub(super) fn is_sentinel_channel(name: &[u8]) -> bool {
    CHANNELS.iter().any(|channel| channel.as_bytes() == name)
}

impl Session {
    pub(super) async fn sentinel_command(&mut self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), args) {
            ("get-master-addr-by-name", [name]) => {
                let Address { host, port } = self.find_master(Some(name)).await?.primary;
                Ok(bulks([host, port.to_string()]))
            }
            ("master", [name]) => Ok(master(name.clone(), &self.find_master(Some(name)).await?)),
            ("masters", []) => {
                let topology = self.find_master(None).await?;
                let names = master_names(&self.frontend).into_iter();
                Ok(Reply::Array(names.map(|name| master(name.into(), &topology)).collect()))
            }
            ("sentinels", [name]) => {
                let topology = self.find_master(Some(name)).await?;
                let others = topology.nodes().filter(|node| **node != topology.own);
                Ok(Reply::Array(others.map(|node| map(instance(node.id().into(), node, "sentinel"))).collect()))
            }
            // Clients check that a replica has that role, and every node reports itself as a master.
            ("replicas" | "slaves", [_]) => Ok(Reply::Array(Vec::new())),
            ("myid", []) => Ok(Reply::bulk(self.sentinel_address()?.id())),
            ("help", []) => Ok(help("SENTINEL", FORMS)),
            _ => Err(Error::usage("SENTINEL", subcommand)),
        }
    }

    fn sentinel_address(&self) -> Result<Address> {
        const DISABLED: Error = Error::fixed("ERR an edge answers SENTINEL only while redisCluster.enabled is true");
        self.link.own_address().map(Address::from).ok_or(DISABLED)
    }

    async fn find_master(&mut self, name: Option<&Bytes>) -> Result<Topology> {
        // The other nodes learn a new name from the next inquiry.
        let is_new =
            name.and_then(|name| label(name).ok()).is_some_and(|name| self.frontend.roster.add_master_name(name));
        let max_age = if is_new { Duration::ZERO } else { MAX_AGE };
        let topology = self.frontend.topology(self.sentinel_address()?, max_age).await?;
        self.sentinel.master = Some(topology.primary.clone());
        Ok(topology)
    }

    /// Starts to report failovers if a new subscription asks for that. A pattern does so only in a cluster that has Sentinel clients.
    pub(super) fn report_failovers(&mut self, topic: Topic, name: &[u8]) {
        let is_wanted = match topic {
            Topic::Channel => name == SWITCH_CHANNEL.as_bytes(),
            Topic::Pattern => {
                glob_matches(name, SWITCH_CHANNEL.as_bytes()) && !self.frontend.roster.master_names().is_empty()
            }
            Topic::ShardChannel => false,
        };
        if is_wanted && let Ok(own) = self.sentinel_address() {
            let (frontend, client) = (Arc::clone(&self.frontend), Arc::clone(&self.client));
            let reporting = report_failovers(frontend, client, own, self.sentinel.master.clone());
            self.sentinel.reporter = Some(AbortOnDropHandle::new(tokio::spawn(reporting)));
        }
    }
}

/// Each subscriber has its own task, because the master's address depends on how the client reaches the nodes.
async fn report_failovers(frontend: Arc<Frontend>, client: Arc<Client>, own: Address, mut master: Option<Address>) {
    loop {
        if let Ok(Topology { primary: new, .. }) = frontend.topology(own.clone(), POLL_INTERVAL / 2).await
            && let Some(old) = master.replace(new.clone()).filter(|old| *old != new)
        {
            for name in master_names(&frontend) {
                let payload = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port).into();
                frontend
                    .hub
                    .deliver_to(client.id, &Message { channel: SWITCH_CHANNEL.into(), payload, sharded: false });
            }
        }
        sleep(POLL_INTERVAL).await;
        if !client.is_subscriber() {
            return;
        }
    }
}

/// The cluster's name comes first.
fn master_names(frontend: &Frontend) -> Vec<String> {
    let cluster = frontend.host.cluster_name().unwrap_or(USUAL_NAME);
    let mut others: BTreeSet<String> = frontend.roster.master_names().into_iter().chain([USUAL_NAME.into()]).collect();
    others.remove(cluster);
    std::iter::once(cluster.to_owned()).chain(others).collect()
}

fn instance(name: Bytes, address: &Address, flags: &'static str) -> [(&'static str, Reply); 5] {
    [
        ("name", Reply::Bulk(name)),
        ("ip", Reply::bulk(address.host.clone())),
        ("port", Reply::bulk(address.port.to_string())),
        ("runid", Reply::bulk(address.id())),
        ("flags", Reply::bulk(flags)),
    ]
}

fn master(name: Bytes, topology: &Topology) -> Reply {
    let others = topology.replicas.len().to_string();
    map(instance(name, &topology.primary, "master").into_iter().chain([
        ("role-reported", Reply::bulk("master")),
        ("num-slaves", Reply::bulk("0")),
        ("num-other-sentinels", Reply::bulk(others)),
        ("quorum", Reply::bulk("1")),
    ]))
}
