//! Clients that know the exact reply to each of their writes. They repeat only a write that is said to have had no effect.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use thermocline_client::Authenticated;
use thermocline_harness::{Cluster, until};
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::mutation;
use thermocline_proto::{MISROUTED_METADATA, v1};

use crate::structures::connection::{Connection, Frame, command};

/// Keys start with one of these, and the two are never in one shard.
pub(super) const SIDES: [&str; 2] = ["a", "z"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    Queue,
    Script,
    Pipeline,
    Grpc,
    MoveAcross,
    SetAcross,
    ScriptAcross,
    /// Its clients share their keys, so their transactions form groups and conflict.
    SharedMulti,
}

const WORKLOADS: [Workload; 8] = {
    use Workload::{Grpc, MoveAcross, Pipeline, Queue, Script, ScriptAcross, SetAcross, SharedMulti};
    [Queue, Script, Pipeline, Grpc, MoveAcross, SetAcross, ScriptAcross, SharedMulti]
};

struct Client {
    workload: Workload,
    redis: SocketAddr,
    kv: SocketAddr,
    /// Two keys in different shards.
    near: String,
    far: String,
    steps: AtomicU64,
}

/// Each workload on each node. The nodes take the sides in turn.
pub(super) struct Clients {
    clients: Vec<Client>,
    is_over: AtomicBool,
}

impl Clients {
    /// Runs clients on `nodes` during `faults`, and fails at the first wrong reply. Each round has its own keys.
    pub(super) fn run(
        cluster: &Cluster,
        nodes: &[&str],
        round: usize,
        faults: impl FnOnce(&Self) -> Result<()>,
    ) -> Result<()> {
        let mut clients = Vec::new();
        for (number, node) in nodes.iter().enumerate() {
            let (redis, kv) = (cluster.redis(node)?, cluster.kv(node)?);
            let side = (number + round / 2) % SIDES.len();
            for workload in WORKLOADS {
                let owner = if workload == Workload::SharedMulti { "" } else { *node };
                let [near, far] = [side, 1 - side].map(|side| format!("{}:{workload:?}:{round}:{owner}", SIDES[side]));
                clients.push(Client { workload, redis, kv, near, far, steps: AtomicU64::new(0) });
            }
        }
        let all = Self { clients, is_over: AtomicBool::new(false) };
        thread::scope(|scope| {
            let threads: Vec<_> = all.clients.iter().map(|client| scope.spawn(|| all.drive(cluster, client))).collect();
            let faults = all.progress().and_then(|()| faults(&all)).and_then(|()| all.progress());
            all.is_over.store(true, Ordering::Relaxed);
            threads.into_iter().try_for_each(|thread| thread.join().unwrap()).and(faults)
        })?;
        all.check_shared_counter()
    }

    /// Waits until each client has completed a step that started after this call.
    pub(super) fn progress(&self) -> Result<()> {
        let before: Vec<_> = self.clients.iter().map(Client::steps).collect();
        until("all clients make progress", || {
            for (client, before) in self.clients.iter().zip(&before) {
                ensure!(client.steps() >= before + 2 || self.is_over(), "{} is stuck", client.near);
            }
            Ok(())
        })?;
        ensure!(!self.is_over(), "a client has failed");
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn drive(&self, cluster: &Cluster, client: &Client) -> Result<()> {
        let mut steps =
            (1..).inspect(|step| client.steps.store(step - 1, Ordering::Relaxed)).take_while(|_| !self.is_over());
        let result = if client.workload == Workload::Grpc {
            client.write_over_grpc(cluster, steps)
        } else {
            Connection::open(client.redis)
                .and_then(|mut redis| steps.try_for_each(|step| client.step(&mut redis, step)))
        };
        self.is_over.store(true, Ordering::Relaxed);
        result.with_context(|| format!("{} after {} steps", client.near, client.steps()))
    }

    fn check_shared_counter(&self) -> Result<()> {
        let mut sharing = self.clients.iter().filter(|client| client.workload == Workload::SharedMulti);
        let total: u64 = sharing.clone().map(Client::steps).sum();
        sharing
            .try_for_each(|client| expect(&mut Connection::open(client.redis)?, &format!("GET {}", client.near), total))
    }
}

impl Client {
    fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    fn step(&self, redis: &mut Connection, step: u64) -> Result<()> {
        let Self { near, far, .. } = self;
        // Short and long replies are stored differently.
        let job = format!("job{step}{}", "x".repeat(step as usize % 2 * 500));
        match self.workload {
            Workload::Queue => {
                expect(redis, &format!("LPUSH {near} {job}"), 1)?;
                expect(redis, &format!("BRPOP {near} 1"), format!("{near} {job}"))
            }
            Workload::Script => expect(redis, &format!("EVAL return(redis.call('RPUSH',KEYS[1],1)) 1 {near}"), step),
            Workload::Pipeline => {
                // Few changes of shard run shard by shard, and many as a transaction.
                let mut lines: Vec<_> =
                    (0..12).map(|number| format!("INCR {}:{number}", [near, far][number % 2])).collect();
                if step.is_multiple_of(2) {
                    lines.sort();
                }
                let replies = redis.pipeline(&lines.iter().map(|line| command(line)).collect::<Vec<_>>())?;
                lines.iter().zip(replies).try_for_each(|(line, reply)| {
                    if had_no_effect(&reply) { expect(redis, line, step) } else { check(line, &reply, step) }
                })
            }
            Workload::MoveAcross => {
                expect(redis, &format!("LPUSH {near} {job}"), 1)?;
                expect(redis, &format!("BLMOVE {near} {far} LEFT LEFT 1"), &job)?;
                expect(redis, &format!("RPOP {far}"), &job)
            }
            Workload::SetAcross => {
                expect(redis, &format!("MSET {near} old {far} {step}"), "OK")?;
                expect(redis, &format!("SET {near} {step}"), "OK")?;
                expect(redis, &format!("MGET {near} {far}"), format!("{step} {step}"))
            }
            Workload::ScriptAcross => {
                let script = "return{redis.call('INCR',KEYS[1]),redis.call('INCR',ARGV[1])}";
                expect(redis, &format!("EVAL {script} 1 {near} {far}"), format!("{step} {step}"))
            }
            Workload::SharedMulti => {
                let reply = call(redis, &["MULTI", &format!("INCR {near}"), &format!("INCR {far}"), "EXEC"])?;
                ensure!(matches!(&reply.items[..], [near, far] if near.tag == ':' && near == far), "EXEC: {reply:?}");
                Ok(())
            }
            Workload::Grpc => panic!("not a Redis workload"),
        }
    }

    /// Each write requires the version that the last one returned, so a repeated or a lost write fails a condition.
    fn write_over_grpc(&self, cluster: &Cluster, steps: impl Iterator<Item = u64>) -> Result<()> {
        let keys = [self.near.as_str(), self.far.as_str()];
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let (mut kv, mut expected) = (KvClient::new(cluster.channel(self.kv)?), Expected::Absent(true));
            for step in steps {
                expected = put_if(&mut kv, &keys[..=step as usize % 2], 10, expected).await?;
            }
            Ok(())
        })
    }
}

/// Writes keys without a request id. The condition on the first must hold. Returns the condition for the next write.
pub(super) async fn put_if(
    kv: &mut KvClient<Authenticated>,
    keys: &[&str],
    bytes: usize,
    expected: Expected,
) -> Result<Expected> {
    let put =
        |key: &str| mutation::Kind::Put(mutation::Put { key: key.to_owned().into(), value: vec![7; bytes].into() });
    let request = v1::WriteRequest {
        conditions: vec![v1::Condition { key: keys[0].to_owned().into(), expected: Some(expected) }],
        mutations: keys.iter().map(|key| v1::Mutation { kind: Some(put(key)) }).collect(),
        ..v1::WriteRequest::default()
    };
    let mut retries = 0..8;
    let response = loop {
        match kv.write(request.clone()).await {
            Err(status) if status.metadata().get_bin(MISROUTED_METADATA).is_some() && retries.next().is_some() => {}
            response => break response?.into_inner(),
        }
    };
    ensure!(response.condition_failed.is_none(), "{response:?}");
    Ok(Expected::VersionEquals(response.version))
}

fn had_no_effect(reply: &Frame) -> bool {
    reply.tag == '-' && reply.text.starts_with(b"TRYAGAIN")
}

/// The reply to the last command.
fn call(redis: &mut Connection, lines: &[&str]) -> Result<Frame> {
    let commands: Vec<_> = lines.iter().copied().map(command).collect();
    until("the shards are available", || match redis.pipeline(&commands).map(|mut replies| replies.pop().unwrap()) {
        Ok(reply) if had_no_effect(&reply) => anyhow::bail!("{reply:?}"),
        result => Ok(result),
    })?
}

fn expect(redis: &mut Connection, line: &str, expected: impl std::fmt::Display) -> Result<()> {
    check(line, &call(redis, &[line])?, expected)
}

/// The items of an array are separated by spaces.
fn check(line: &str, reply: &Frame, expected: impl std::fmt::Display) -> Result<()> {
    let items: Vec<_> = reply.items.iter().map(|item| &item.text[..]).collect();
    let text = if items.is_empty() { reply.text.clone() } else { items.join(&b' ') };
    ensure!(text == expected.to_string().as_bytes(), "{line:.100}: expected {expected:.100}, got {reply:?}");
    Ok(())
}
