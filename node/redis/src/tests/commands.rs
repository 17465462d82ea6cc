use std::collections::BTreeSet;

use futures::future::{join, join_all};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::support::{Client, start, start_v2};
use crate::{Failure, table};

#[tokio::test(start_paused = true)]
async fn connection_commands_keep_their_state_until_reset() {
    let (frontend, _) = start();
    let (mut client, mut other) = (Client::of(&frontend), Client::of(&frontend));
    assert!(client.call("hello 3 setname app").await.starts_with("%7 server redis version 7.0.0 proto :3 id :1"));
    assert_eq!(
        client.call("GET a; CLIENT GETNAME; CONFIG GET data*; TIME").await,
        "_; app; %1 databases 16; *2 1700000000 250000"
    );
    assert_eq!(
        client.call("RESET; GET a; CLIENT GETNAME; COMMAND GETKEYS MSET a 1 b 2").await,
        "+RESET; $-1; $-1; *2 a b"
    );
    client.refused("HELLO 4", "-NOPROTO").await;
    client.refused("SELECT 16", "-ERR DB index is out of range").await;
    client.refused("MONITOR", "-ERR unknown command 'MONITOR'").await;
    client.refused("CLIENT PAUSE 1", "-ERR unknown subcommand").await;
    assert!(client.call("INFO commandstats").await.contains("cmdstat_get:calls=2,"));
    assert_eq!((client.call("CLIENT KILL ID 2").await.as_str(), other.receive().await), (":1", None));
    client.send("QUIT; SET a 1").await;
    assert_eq!([client.receive().await, client.receive().await], [Some("+OK".to_owned()), None]);
    assert_eq!(Client::of(&frontend).call("DBSIZE").await, ":0");
}

#[tokio::test(start_paused = true)]
async fn every_command_answers_any_number_of_arguments() {
    let (frontend, _) = start_v2();
    for spec in table::all() {
        for arguments in (0..5).flat_map(|count| [" 1".repeat(count), " ".repeat(count)]) {
            let reply = Client::of(&frontend).call(&format!("{}{arguments}", spec.name)).await;
            assert!(!reply.contains("unknown command") && !reply.contains("no reply"), "{}: {reply}", spec.name);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_has_the_replies_of_its_commands_one_by_one_with_fewer_writes() {
    let classes: [&[&str]; 4] = [
        &["GET @"],
        &["MGET @ #", "LRANGE @ 0 -1", "EXISTS @", "LINDEX @ x"],
        &["INCR @", "RPUSH @ v", "RENAME @ #", "DEL @", "MSET @ 1 # 2"],
        &["PING", "GET", "PUBLISH @ m", "DBSIZE"],
    ];
    let (mut random, mut commands) = (ChaCha8Rng::seed_from_u64(1), Vec::new());
    for _ in 0..60 {
        let (class, keys) =
            (classes.choose(&mut random).unwrap(), &["a1", "a2", "a3", "b", "c"][..random.random_range(3..=5)]);
        for _ in 0..random.random_range(1..50) {
            let mut draw = |from: &[&'static str]| *from.choose(&mut random).unwrap();
            commands.push(draw(class).replace('@', draw(keys)).replace('#', draw(keys)));
        }
    }
    let [(single, single_store), (batched, batched_store)] = [start(), start()];
    let (mut client, mut expected) = (Client::of(&single), Vec::new());
    for command in &commands {
        expected.push(client.call(command).await);
    }
    assert_eq!(Client::of(&batched).call(&commands.join("; ")).await, expected.join("; "));
    assert!(batched_store.0.lock().writes * 2 < single_store.0.lock().writes);
}

#[tokio::test(start_paused = true)]
async fn pipelined_writes_to_different_shards_take_effect_in_order() {
    let (frontend, _) = start();
    let (mut writer, mut reader) = (Client::of(&frontend), Client::of(&frontend));
    writer.call("MSET a 0 b 0").await;
    let write = async {
        for pairs in (1..12).cycle().take(60) {
            writer.call(&"INCR a; INCR b; ".repeat(pairs)).await;
        }
    };
    let read = async {
        for _ in 0..200 {
            let second: u32 = reader.call("GET b").await.parse().unwrap();
            assert!(reader.call("GET a").await.parse::<u32>().unwrap() >= second);
        }
    };
    join(write, read).await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_transactions_across_shards_lose_no_update_and_are_read_whole() {
    let (frontend, _) = start();
    let transfer = async |mut client: Client| {
        for _ in 0..25 {
            client.call("MULTI; INCR a; INCR b; EXEC").await;
            let both = client.call("MGET a b").await;
            assert_eq!(both.split(' ').nth(1), both.split(' ').nth(2));
        }
    };
    join_all((0..4).map(|_| transfer(Client::of(&frontend)))).await;
    assert_eq!(Client::of(&frontend).call("MGET a b").await, "*2 100 100");
    assert!(frontend.statistics().conflicts.get() > 0);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_runs_only_if_it_is_valid_and_its_watched_keys_are_unchanged() {
    let (frontend, fake) = start();
    let (mut client, mut subscriber) = (Client::of(&frontend), Client::of(&frontend));
    subscriber.call("SUBSCRIBE done").await;
    for key in ["a2", "b"] {
        let aborted = client.call(&format!("WATCH {key}; SET {key} 1; MULTI; INCR a; PUBLISH done no; EXEC")).await;
        assert!(aborted.ends_with("+QUEUED; *-1"), "{aborted}");
    }
    for invalid in ["GET", "NOSUCH", "KEYS *"] {
        assert!(client.call(&format!("MULTI; INCR a; {invalid}; INCR a; EXEC")).await.contains("-EXECABORT"));
    }
    fake.0.lock().failure = Some(Failure::Unavailable("no leader".to_owned()));
    assert_eq!(client.call("WATCH a; MULTI; INCR a; EXEC").await, "-TRYAGAIN no leader; +OK; +QUEUED; *-1");
    assert_eq!(client.call("WATCH a; MULTI; EXEC").await, "+OK; +OK; *0");
    client.call("WATCH a b; MULTI; PING; INCR a; PUBLISH done yes; INCRBY b x; INCR b").await;
    assert_eq!(client.call("EXEC").await, "*5 +PONG :1 :1 -ERR value is not an integer or out of range :2");
    assert_eq!(subscriber.receive().await.unwrap(), "*3 message done yes");
}

#[tokio::test(start_paused = true)]
async fn a_write_with_an_unknown_outcome_is_not_repeated() {
    let (frontend, fake) = start();
    fake.0.lock().failure = Some(Failure::Final("unknown".to_owned()));
    assert_eq!(Client::of(&frontend).call("INCR a; INCR a; GET a").await, "-ERR unknown; -ERR unknown; $-1");
}

#[tokio::test(start_paused = true)]
async fn storage_failures_count_as_server_errors_and_client_mistakes_do_not() {
    let (frontend, fake) = start();
    Client::of(&frontend).call("SET a x; INCR a; LPUSH a x; GET; NOSUCH").await;
    assert_eq!(frontend.statistics().errors().map(|(_, count)| count).sum::<u64>(), 4);
    assert_eq!(frontend.statistics().server_errors.get(), 0);
    fake.0.lock().failure = Some(Failure::Final("unknown".to_owned()));
    Client::of(&frontend).call("INCR b; INCR b").await;
    assert_eq!(frontend.statistics().server_errors.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_fails_without_effect_does_not_fail_its_neighbours() {
    let cause = || "cause".to_owned();
    for (key, failure, reply) in [
        ("a2", Failure::Archive(cause()), "-TRYAGAIN cause"),
        ("a2", Failure::Invalid(cause()), "-ERR cause"),
        ("a2", Failure::Refused(cause()), "-ERR cause"),
        ("b", Failure::Unavailable(cause()), "-TRYAGAIN cause"),
        ("b", Failure::Full(cause()), "-OOM command not allowed: cause"),
    ] {
        let (frontend, fake) = start();
        fake.0.lock().broken = Some((key.into(), failure));
        let replies = Client::of(&frontend).call(&format!("INCR a; APPEND {key} x; INCR a")).await;
        assert_eq!(replies, format!(":1; {reply}; :2"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_that_exceeds_the_first_read_is_still_one_batch() {
    let (frontend, fake) = start();
    Client::of(&frontend).call(&format!("SET a {}; ", "v".repeat(1024)).repeat(16)).await;
    assert_eq!(fake.0.lock().writes, 1);
}

/// A paused clock would not advance while `RENAME` reads elements on a blocking thread.
#[tokio::test]
async fn keyspace_commands_see_each_key_once_and_no_element() {
    let mut client = Client::of(&start().0);
    let members: String = (0..1500).map(|member| format!(" {member}")).collect();
    client.call(&format!("MSET a 1 c1 1 c2 1; SADD z{members}; RENAME z b")).await;
    assert_eq!(client.call("DBSIZE; KEYS *; KEYS c[2-9]; SCARD b").await, ":4; *4 a b c1 c2; *1 c2; :1500");
    for (options, expected) in [("COUNT 1", "a b c1 c2"), ("TYPE set", "b"), ("MATCH c* COUNT 1", "c1 c2")] {
        let (mut cursor, mut keys) = (None, Vec::new());
        while cursor.as_deref() != Some("0") {
            let reply = client.call(&format!("SCAN {} {options}", cursor.as_deref().unwrap_or("0"))).await;
            cursor = reply.split(' ').nth(1).map(str::to_owned);
            keys.extend(reply.split(' ').skip(3).map(str::to_owned));
        }
        assert_eq!(keys.join(" "), expected);
    }
    let drawn = client.call(&"RANDOMKEY; ".repeat(100)).await;
    assert_eq!(drawn.split("; ").collect::<BTreeSet<_>>(), ["a", "b", "c1", "c2"].into());
    client.refused("SCAN 17", "-ERR invalid cursor: it has expired").await;
    assert_eq!(client.call("FLUSHDB ASYNC; RANDOMKEY; SCAN 0").await, "+OK; $-1; *2 0 *0");
}

#[tokio::test(start_paused = true)]
async fn only_a_resp3_subscriber_may_run_other_commands() {
    let (frontend, _) = start();
    let (mut old, mut new) = (Client::of(&frontend), Client::of(&frontend));
    assert_eq!(
        old.call("PSUBSCRIBE n*; SSUBSCRIBE news; PING x").await,
        "*3 psubscribe n* :1; *3 ssubscribe news :1; *2 pong x"
    );
    old.refused("GET a", "-ERR Can't execute 'get'").await;
    new.call("HELLO 3").await;
    assert_eq!(new.call("SUBSCRIBE news; SPUBLISH news s; PUBLISH news m").await, ">3 subscribe news :1; :1; :2");
    assert_eq!(new.receive().await.unwrap(), ">3 message news m");
    assert_eq!(old.receive().await.unwrap(), "*3 smessage news s");
    assert_eq!(old.receive().await.unwrap(), "*4 pmessage n* news m");
    assert_eq!(
        old.call("PUNSUBSCRIBE; UNSUBSCRIBE; RESET").await,
        "*3 punsubscribe n* :0; *3 unsubscribe $-1 :0; +RESET"
    );
    assert_eq!(old.call("PUBSUB NUMSUB news news; PUBSUB SHARDCHANNELS").await, "*4 news :1 news :1; *0");
}
