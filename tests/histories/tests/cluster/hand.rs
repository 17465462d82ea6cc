//! A person at the control plane: looks at the nodes, asks leaders for changes, and waits for their ends.

use std::time::Duration;

use anyhow::ensure;
use thermocline_client::{Client, Consistency, Endpoints, NodeEndpoint, Options};
use thermocline_harness::{ControlPlane, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;
use tokio::time::{Instant, sleep, timeout};

use crate::members::NODES;
use crate::support::{address, run::milliseconds};

/// Far beyond what anything here takes.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// A change that no leader has taken by then is given up.
const TAKEN: Duration = Duration::from_secs(40);
/// Between two looks.
const LOOK: Duration = milliseconds(200);
/// An entry or two that a replica has not applied yet.
const AT_REST: u64 = 100;

/// Where the nodes are, and where others find them.
pub struct Hosts {
    pub own: Vec<String>,
    pub advertised: Vec<String>,
}

/// Clients with connections of their own. Every other one lets any replica with the data answer its reads.
pub async fn clients(hosts: &Hosts, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for number in 0..count {
        let reads = if number.is_multiple_of(2) { Consistency::Leader } else { Consistency::Follower };
        clients.push(client(hosts).await.with_consistency(reads));
    }
    clients
}

async fn client(hosts: &Hosts) -> Client {
    let places = hosts.own.iter().zip(&hosts.advertised).enumerate();
    let nodes = places.map(|(number, (own, advertised))| NodeEndpoint {
        name: format!("node-{number}"),
        kv: format!("{advertised}:7400"),
        admin: format!("{own}:7401"),
        http: None,
    });
    let endpoints = Endpoints::new(None, nodes.collect()).unwrap();
    let options = Options { timeout: Duration::from_secs(5), ..Options::default() };
    eventually("a client connects", async || Client::connect(endpoints.clone(), options.clone()).await.ok()).await
}

/// A shard, and the term in which it is led.
pub type Lead = (u64, u64);

/// What was told when everything was at rest.
pub struct Rest {
    /// By each node, in the order of the endpoints.
    pub nodes: Vec<(usize, v1::NodeStatus)>,
    /// By the leader of each shard.
    pub leaders: Vec<v1::ShardStatus>,
}

#[derive(Clone)]
pub struct Hand {
    pub client: Client,
    pub nodes: ControlPlane,
}

impl Hand {
    pub async fn of(hosts: &Hosts) -> Self {
        let admins = hosts.own.iter().map(|host| address(host, 7401)).collect();
        Self { client: client(hosts).await, nodes: ControlPlane::new(admins, milliseconds(1000)) }
    }

    /// Begins the cluster on the first node, and lets each shard have two data replicas and a witness.
    pub async fn begin(&self) {
        self.nodes.bootstrap().await;
        eventually("every node has heard of every other", async || {
            let told = self.nodes.statuses().await;
            told.len() == NODES && told.iter().all(|(_, status)| status.round_trips.len() == NODES - 1)
        })
        .await;
    }

    /// After how many of these, whose leaders were killed, somebody was seen to lead the shard in a later term.
    pub fn elections(&self, killed: &[Lead]) -> u64 {
        killed.iter().filter(|(shard, term)| self.nodes.newest_term(*shard) > *term).count() as u64
    }

    /// The node from which one of the shards is led; a drawn number says which shard. None that is frozen: it may be a part of its
    /// neighbour before anybody leads it again.
    pub async fn leader(&self, drawn: usize) -> (usize, Lead) {
        eventually("somebody leads", async || {
            let leaders = self.nodes.leaders().await;
            let (node, led) = leaders.values().nth(drawn % leaders.len().max(1))?;
            (!led.frozen).then_some((*node, (led.shard, led.term)))
        })
        .await
    }

    /// What the leader of each shard says, in the order of their keys.
    pub async fn shards(&self) -> Vec<v1::ShardStatus> {
        self.nodes.leaders().await.into_values().map(|(_, led)| led).collect()
    }

    /// Asks the leader once; whether it took it.
    pub async fn change(&self, shard: u64, change: Change) -> bool {
        matches!(timeout(Duration::from_secs(6), self.nodes.try_change(shard, change)).await, Ok(Ok(_)))
    }

    /// Has a job carried out, whoever leads meanwhile. How it ended; `None` where no leader took it. One that was taken must end.
    pub async fn job(&self, shard: u64, change: impl Fn(u64) -> Change) -> Option<String> {
        let job = ControlPlane::next_job();
        let begun = Instant::now();
        let (mut taken, mut last) = (false, None);
        println!("shard {shard}: {:?}", change(job));
        loop {
            if let Some((_, status)) = self.nodes.led(shard).await {
                if let Some(ended) = status.ended.iter().find(|ended| ended.job == job) {
                    return Some(ended.outcome.clone());
                }
                taken |= status.job.as_ref().is_some_and(|running| running.job == job);
                last = Some(status);
            }
            if !taken {
                if begun.elapsed() > TAKEN {
                    return None;
                }
                taken = self.change(shard, change(job)).await;
            }
            if begun.elapsed() > PATIENCE {
                let told = self.nodes.statuses().await;
                let here =
                    |status: &v1::NodeStatus| status.shards.iter().filter(|of| of.shard == shard).cloned().collect();
                let all: Vec<(usize, Vec<_>)> = told.iter().map(|(node, status)| (*node, here(status))).collect();
                panic!("job {job} of shard {shard} did not end: {last:#?}; {all:#?}");
            }
            sleep(LOOK).await;
        }
    }

    /// Once nothing goes wrong any more: every shard is led, every replica runs, votes and has what the leader has.
    pub async fn must_come_to_rest(&self) -> Rest {
        let rest = async || {
            let told = self.nodes.statuses().await;
            let shards = self.shards().await;
            let replicas = || told.iter().flat_map(|(_, status)| &status.shards);
            let all_run = told.len() == NODES && replicas().all(|replica| replica.failure.is_empty());
            let all_led = replicas().all(|replica| shards.iter().any(|led| led.shard == replica.shard));
            let caught_up = |led: &v1::ShardStatus| {
                let voting =
                    led.members.iter().all(|member| member.votes && member.lag.is_none_or(|lag| lag < AT_REST));
                voting && led.job.is_none() && !led.changing_members
            };
            let complete = shards.len() > 1 && shards.iter().all(caught_up);
            ensure!(all_run && all_led && complete, "{told:#?}");
            Ok(Rest { nodes: told, leaders: shards })
        };
        eventually("everything is back", rest).await.unwrap()
    }
}
