use std::time::Duration;

use futures::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::support::{Client, POOL_BYTES, start};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_malformed_frame_gets_an_error_after_the_earlier_replies_and_ends_the_connection() {
    let mut client = Client::of(&start().0);
    client.stream.write_all(b"INCR a\r\n*1\r\n:1\r\nINCR a\r\n").await.unwrap();
    assert_eq!(client.receive().await.unwrap(), ":1");
    assert_eq!(client.receive().await.unwrap(), "-ERR Protocol error: expected '$'");
    assert_eq!(client.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_client_may_write_a_long_pipeline_and_half_close_before_it_reads() {
    let (mut client, text) = (Client::of(&start().0), "x".repeat(1000));
    client.send(&format!("ECHO {text}; ").repeat(1000)).await;
    client.stream.shutdown().await.unwrap();
    for _ in 0..1000 {
        assert_eq!(client.receive().await.as_ref(), Some(&text));
    }
    assert_eq!(client.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn large_values_take_turns_when_they_exceed_the_pool_together() {
    let ((frontend, _), value) = (start(), "v".repeat(POOL_BYTES / 5));
    let round_trip = async |number: usize| {
        let mut client = Client::of(&frontend);
        assert_eq!(client.call(&format!("SET k{number} {value}; GET none")).await, "+OK; $-1");
        let replies = client.call(&format!("GET k{number}; GET k{number}; GETRANGE k{number} 0 -1")).await;
        assert!(replies == [value.as_str(); 3].join("; "), "{replies:.100}");
        client
    };
    let _idle = join_all((0..10).map(round_trip)).await;
    sleep(MINUTE).await;
    assert_eq!((frontend.memory().0, frontend.clients.all().len()), (0, 10));
}

#[tokio::test(start_paused = true)]
async fn stalled_clients_are_disconnected_and_small_commands_work_meanwhile() {
    let ((frontend, _), value) = (start(), "v".repeat(POOL_BYTES / 3));
    let [mut client, mut writer, mut first, mut second] = [(); 4].map(|()| Client::of(&frontend));
    client.call(&format!("SET large {value}")).await;
    writer.stream.write_all(format!("*2\r\n$4\r\nECHO\r\n${}\r\nv", value.len()).as_bytes()).await.unwrap();
    for reader in [&mut first, &mut second] {
        reader.send(&"GET large; ".repeat(100)).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert!((POOL_BYTES / 10 * 9..=POOL_BYTES).contains(&frontend.memory().0));
    client.refused("GET large", "-OOM").await;
    client.refused(&format!("SET other {value}"), "-OOM").await;
    assert_eq!(client.call("INCR other; GET other; MGET other none").await, ":1; 1; *2 1 $-1");
    sleep(MINUTE).await;
    assert_eq!((frontend.memory().0, frontend.statistics().slow_clients.get()), (0, 3));
    assert!(client.call("GET large").await == value);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_falls_behind_is_disconnected_and_the_others_miss_nothing() {
    let ((frontend, _), payload) = (start(), "m".repeat(POOL_BYTES / 40));
    let [mut publisher, mut slow, mut fast] = [(); 3].map(|()| Client::of(&frontend));
    slow.call("SUBSCRIBE c").await;
    fast.call("SUBSCRIBE c").await;
    for number in 0..50 {
        publisher.call(&format!("PUBLISH c {payload}{number}")).await;
        assert!(fast.receive().await.unwrap().ends_with(&format!("m{number}")));
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(publisher.call("PUBSUB NUMSUB c").await, "*2 c :1");
    assert_eq!((frontend.memory().0, frontend.statistics().slow_clients.get()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_outgrows_the_pool_is_aborted() {
    let mut client = Client::of(&start().0);
    let commands = format!("APPEND a {}; ", "v".repeat(POOL_BYTES / 8)).repeat(10);
    let replies = client.call(&format!("MULTI; {commands}EXEC; EXISTS a")).await;
    assert!(replies.contains("-OOM") && replies.ends_with("previous errors.; :0"), "{replies}");
}

#[tokio::test(start_paused = true)]
async fn pipelined_writes_succeed_although_they_exceed_the_limits_of_one_program() {
    let mut client = Client::of(&start().0);
    client.call("SETRANGE a 1000000 x").await;
    let copies: String = (0..50).map(|number| format!("COPY a a{number}; ")).collect();
    assert_eq!(client.call(&copies).await, [":1"; 50].join("; "));
}

#[tokio::test(start_paused = true)]
async fn the_patterns_of_a_node_are_limited_by_the_cost_of_matching_them() {
    let (frontend, _) = start();
    let [mut first, mut second] = [(); 2].map(|()| Client::of(&frontend));
    let subscribe = |number: usize| format!("PSUBSCRIBE *{number:01000}; ");
    assert!(first.call(&(0..16).map(subscribe).collect::<String>()).await.ends_with(":16"));
    second.refused(&subscribe(16), "-ERR the node has too many").await;
    assert!(second.call(&subscribe(0)).await.ends_with(":1"));
    first.call("RESET").await;
    assert!(second.call(&subscribe(16)).await.ends_with(":2"));
}
