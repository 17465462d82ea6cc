//! Scripts that use keys which they have not declared.

use thermocline_shard::ShardId;
use thermocline_shard::program::foreign_key;
use thermocline_structures::Options;

use super::*;

const INCREMENT: &str = "return redis.call('INCR', 'n')";

fn script(source: &'static str, declared: &'static str) -> Kind {
    let mut program = Program::with_options(Protocol::Resp2, 0, 0, &Options::default());
    program.push(&["EVAL", source, "1", declared].map(Bytes::from));
    let (keys, code) = program.into_parts();
    Kind::Program(wire::Program { keys, code, ..wire::Program::default() })
}

impl Leader {
    /// Increments `n` in a script, and runs `write` between the script's evaluation and its entry.
    async fn increment_around(&self, write: Kind) -> Vec<Outcome> {
        let blocked_device = self.device.gate.lock().await;
        let incremented = self.start(vec![script(INCREMENT, "cold")]).await;
        self.device.has_read_cold.notified().await;
        self.run(write).await;
        drop(blocked_device);
        incremented.await
    }

    /// Stages `n = 10`, and returns the operation that applies it.
    async fn lock_counter(&self) -> Kind {
        let prepare = wire::Prepare { update: Some(put("n", "10")), ..wire::Prepare::default() };
        let Outcome::Prepared(version) = self.run(Kind::Prepare(prepare)).await else { panic!("not prepared") };
        let transaction = Some(wire::TransactionId { anchor: "n".into(), version });
        Kind::Finish(wire::Finish { transaction, span: Some(span_of(&KeyRange::all())), version })
    }
}

#[suite::slow]
#[tokio::test]
async fn a_script_runs_again_only_if_a_write_came_between() {
    let (fleet, leader) = alone().await;
    assert_eq!(leader.run(script(INCREMENT, "a")).await, integer(1));
    assert_eq!(leader.device.reads.load(Ordering::SeqCst), 1);
    assert_eq!(leader.increment_around(redis("SET n 10")).await, [integer(11)]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_sees_a_transaction_that_finishes_during_its_evaluation() {
    let (fleet, leader) = alone().await;
    let finish = leader.lock_counter().await;
    assert_eq!(leader.increment_around(finish).await, [integer(11)]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_waits_for_the_lock_on_a_key_that_it_only_reads() {
    let (fleet, leader) = alone().await;
    let finish = leader.lock_counter().await;
    let read = leader.start(vec![script("return redis.call('STRLEN', 'n')", "cold")]).await;
    leader.device.has_read_cold.notified().await;
    leader.run(finish).await;
    assert_eq!(read.await, [integer(2)]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn scripts_that_share_only_an_undeclared_key_take_turns() {
    let (fleet, leader) = alone().await;
    leader.start(["a", "b", "c"].map(|key| script(INCREMENT, key)).to_vec()).await.await;
    assert_eq!(leader.run(redis("INCR n")).await, integer(4));
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_that_needs_another_shard_has_no_effect_on_its_group() {
    let (fleet, leader) = alone().await;
    fleet.split(SHARD, "x", ShardId(99), 990).await;
    let sources = [
        "redis.call('INCR', 'n') redis.pcall('GET', 'y')",
        INCREMENT,
        "redis.call('INCR', 'n') redis.call('SET', 'z', 1)",
        INCREMENT,
    ];
    let outcomes = leader.start(sources.map(|source| script(source, "a")).to_vec()).await.await;
    assert_eq!(outcomes.iter().filter_map(foreign_key).collect::<Vec<_>>(), ["y", "z"]);
    assert_eq!([&outcomes[1], &outcomes[3]], [&integer(1), &integer(2)]);
    fleet.stop().await;
}

#[suite::slow]
#[tokio::test]
async fn a_script_asks_for_the_recall_of_an_undeclared_stub() {
    let (fleet, leader) = alone().await;
    let Outcome::Done(version) = leader.run(Kind::Update(put("n", "1"))).await else { panic!("not written") };
    let stubs = wire::RecordList {
        records: vec![v1::Record { key: "n".into(), value: Bytes::new(), version }],
        orphans: false,
    };
    leader.run(Kind::Archive(stubs.clone())).await;
    assert_eq!(leader.run(script(INCREMENT, "a")).await, Outcome::Archived(stubs));
    fleet.stop().await;
}
