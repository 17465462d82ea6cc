//! The nodes of a cluster, with what is around them: a crossing before each, by which it can be parted from each other one, a
//! clock and devices of its own.

use std::net::{IpAddr, SocketAddr};

use thermocline_faults::{ClockError, Crossing, Fault, Rule, Surroundings};
use thermocline_harness::until;
use tokio::runtime::Handle;

use crate::hand::{Hand, Hosts, Lead};
use crate::support::{FaultyNode, host};

pub const NODES: usize = 4;
/// What of a node others connect to: its data plane, its replicas.
const CROSSED: [u16; 2] = [7400, 7403];

pub struct Members {
    pub nodes: Vec<FaultyNode>,
    hosts: Vec<IpAddr>,
    /// Before each node.
    crossings: Vec<Vec<Crossing>>,
    /// Whether a node may have stopped taking writes, since one of its devices was full.
    excused: Vec<bool>,
    /// Finds leaders, which are killed.
    pub hand: Hand,
    /// What the killed nodes led, one shard of each.
    pub killed: Vec<Lead>,
    /// The node that was killed last.
    down: usize,
    /// The reads that killed processes had served under a lease.
    past_lease_reads: u64,
}

fn numbered(first: usize) -> Vec<String> {
    (first..first + NODES).map(|number| host(u8::try_from(number).unwrap())).collect()
}

fn lease_reads(faulty: &FaultyNode) -> u64 {
    faulty.node.metric(r#"thermocline_read_confirmations_total{by="lease"}"#).unwrap_or(0.0) as u64
}

impl Members {
    /// Starts and initializes a cluster on addresses that no other number has.
    pub async fn start(number: u8) -> (Self, Hosts) {
        let first = 10 + 40 * usize::from(number);
        let (own, advertised) = (numbered(first), numbered(first + 20));
        let parsed = |hosts: &[String]| -> Vec<IpAddr> { hosts.iter().map(|host| host.parse().unwrap()).collect() };
        let (hosts, before) = (parsed(&own), parsed(&advertised));
        let mut crossings = Vec::new();
        for (host, before) in hosts.iter().zip(before) {
            let mut ways = Vec::new();
            for port in CROSSED {
                let open =
                    Crossing::open(SocketAddr::new(before, port), SocketAddr::new(*host, port), hosts.iter().copied());
                ways.push(open.await.unwrap());
            }
            crossings.push(ways);
        }
        let seeds: Vec<String> = advertised.iter().map(|host| format!("{host}:7403")).collect();
        let starts = (0..NODES).map(|node| FaultyNode::start_member(node, &own[node], &advertised[node], &seeds));
        let nodes = tokio::task::block_in_place(|| starts.collect());
        let told = Hosts { own, advertised };
        let (hand, excused) = (Hand::of(&told).await, vec![false; NODES]);
        hand.begin().await;
        (Self { nodes, hosts, crossings, excused, hand, killed: Vec::new(), down: 0, past_lease_reads: 0 }, told)
    }

    /// What passes between two nodes, forward from `one`: connections of either of them.
    fn between(&self, one: usize, other: usize, rule: Rule) {
        for crossing in &self.crossings[other] {
            crossing.set(self.hosts[one], rule);
        }
        for crossing in &self.crossings[one] {
            crossing.set(self.hosts[other], rule.reversed());
        }
    }

    fn around(&self, one: usize, rule: Rule) {
        for other in (0..NODES).filter(|other| *other != one) {
            self.between(one, other, rule);
        }
    }

    /// Kills a node that leads: one that follows is missed by nobody.
    fn kill(&mut self, drawn: usize) {
        let (node, (shard, term)) = Handle::current().block_on(self.hand.leader(drawn));
        println!("node {node} is killed, which leads shard {shard} in term {term}");
        self.killed.push((shard, term));
        self.down = node;
        self.past_lease_reads += lease_reads(&self.nodes[node]);
        self.nodes[node].kill();
    }

    /// The reads that all nodes have served under a lease.
    pub fn lease_reads(&self) -> u64 {
        self.past_lease_reads + self.nodes.iter().map(lease_reads).sum::<u64>()
    }

    /// Starts nodes again that a full device has ended, as whoever watches over them would. Nothing else may end one.
    fn watch_over(&mut self) {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            // A node is unready after a long partition, and must become ready by itself once that has ended.
            until("it has a quorum", || !node.readiness().is_some_and(|reason| reason.contains("has no quorum")));
            let Some(reason) = node.is_out() else { continue };
            assert!(self.excused[number], "node {number}: {reason}");
            println!("node {number} is started again: {reason}");
            node.restart();
        }
    }

    /// After the last fault: every node serves.
    pub async fn must_all_serve(mut self) -> Self {
        let watched = tokio::task::spawn_blocking(move || {
            self.watch_over();
            self
        });
        watched.await.unwrap()
    }

    /// Begins or ends a fault.
    fn set(&mut self, fault: &Fault, active: bool) -> Result<(), ClockError> {
        match *fault {
            Fault::Kill { process } if active => self.kill(process),
            Fault::Kill { .. } => self.nodes[self.down].restart(),
            Fault::Between { one, other, rule } => self.between(one, other, if active { rule } else { Rule::PASS }),
            Fault::Around { process, rule } => self.around(process, if active { rule } else { Rule::PASS }),
            Fault::Pause { process } | Fault::Clock { process, .. } | Fault::Slow { process, .. } => {
                self.nodes[process].set(fault, active)?;
            }
            Fault::Full { process, device } => {
                self.excused[process] = true;
                self.nodes[process].fill_up(device, active);
            }
            Fault::Link { .. } => panic!("there are no links"),
        }
        Ok(())
    }
}

impl Surroundings for Members {
    type Error = ClockError;

    fn begin(&mut self, fault: &Fault) -> Result<(), ClockError> {
        self.set(fault, true)
    }

    fn end(&mut self, fault: &Fault) -> Result<(), ClockError> {
        self.set(fault, false).map(|()| self.watch_over())
    }
}
