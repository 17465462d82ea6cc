//! A learner that is in no hurry.

use thermocline_shard::Role;
use tokio::time::Instant;

use super::{Group, ONE, TWO};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_at_leisure_gets_every_entry_in_few_messages() {
    let mut group = Group::start(&[(ONE, Role::Data)]).await;
    group.put("before").await;
    group.add(TWO, Role::Data).await;
    let leader = group.replica(ONE);
    leader.add_learner(TWO, Group::member(TWO, Role::Data)).await.unwrap();
    group.settled(&[TWO]).await;
    let (before, begun, _unhurried) = (group.appends(), Instant::now(), leader.at_leisure(TWO));
    for number in 0..200 {
        group.put_at(ONE, &format!("key{number}")).await;
    }
    let (messages, allowed) = (group.appends() - before, 2 + begun.elapsed().as_millis() / 50);
    assert!(u128::from(messages) <= allowed, "{messages} messages in the time of {allowed}");
    group.settled(&[TWO]).await;
    assert_eq!(group.hash(TWO), group.hash(ONE));
    group.stop().await;
}
