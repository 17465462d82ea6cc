use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::pair::start_pair;
use super::support::{Client, node, start_v2};
use crate::{Failure, Frontend};

/// Simulated time that covers a few storage calls, but not the interval of the poll.
const MOMENT: Duration = Duration::from_millis(50);
const POLL: Duration = Duration::from_secs(2);
const MINUTE: Duration = Duration::from_secs(60);

async fn blocked(frontend: &Arc<Frontend>, commands: &str) -> Client {
    let (mut client, before) = (Client::of(frontend), frontend.waiters.clients());
    client.send(commands).await;
    sleep(MOMENT).await;
    assert_eq!(frontend.waiters.clients(), before + 1, "{commands}");
    client
}

async fn reply(client: &mut Client) -> String {
    timeout(MOMENT, client.receive()).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_push_on_another_node_serves_waiters_in_order_of_arrival() {
    let ([here, there], _) = start_pair();
    let _other_type = blocked(&here, "BZPOPMIN a 0").await;
    let _other_database = blocked(&here, "SELECT 1; BLPOP a 0").await;
    let mut clients = Vec::new();
    for command in ["BLPOP a a 0", "BLPOP b a 0", "BLPOP a 0", "BLPOP a 0"] {
        clients.push(blocked(&here, command).await);
    }
    Client::of(&there).call("RPUSH a 0 1 2").await;
    for (number, client) in clients[..3].iter_mut().enumerate() {
        assert_eq!(reply(client).await, format!("*2 a {number}"));
    }
    sleep(POLL).await;
    assert_eq!(here.waiters.clients(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_poll_covers_a_lost_signal_and_runs_no_programs_while_idle() {
    let (frontend, fake) = start_v2();
    for _ in 0..2 {
        let mut client = blocked(&frontend, "BRPOP a 0").await;
        let writes = fake.0.lock().writes;
        sleep(MINUTE).await;
        assert_eq!(fake.0.lock().writes, writes);
        Client::of(&node(&fake, 2)).call("RPUSH a x").await;
        sleep(MINUTE).await;
        assert_eq!(reply(&mut client).await, "*2 a x");
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_moves_run_before_the_writers_next_command() {
    let (frontend, _) = start_v2();
    let _chain = [blocked(&frontend, "BRPOPLPUSH a b 0").await, blocked(&frontend, "BLMOVE b c LEFT LEFT 0").await];
    assert_eq!(Client::of(&frontend).call("RPUSH a x; LRANGE c 0 -1").await, ":1; *1 x");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_pauses_at_a_blocked_command_until_its_timeout() {
    let mut client = blocked(&start_v2().0, "INCR n; BRPOPLPUSH a b 61; INCR n").await;
    client.stream.write_all(b"*1\r\n$4\r\nPI").await.unwrap();
    assert_eq!(reply(&mut client).await, ":1");
    assert!(timeout(MINUTE, client.receive()).await.is_err());
    sleep(POLL).await;
    assert_eq!([reply(&mut client).await, reply(&mut client).await], ["*-1", ":2"]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_does_not_block() {
    let replies = Client::of(&start_v2().0).call("MULTI; BLPOP a 0; BRPOPLPUSH a b 0; EXEC").await;
    assert!(replies.ends_with("*2 *-1 $-1"), "{replies}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_disconnects_as_it_is_woken_leaves_the_element_to_the_next() {
    let (frontend, fake) = start_v2();
    let (mut gone, mut next) = (blocked(&frontend, "BLPOP a 0").await, blocked(&frontend, "BLPOP a 0").await);
    Client::of(&node(&fake, 2)).call("RPUSH a x").await;
    gone.send("LPOP a").await;
    drop(gone);
    frontend.waiters.wake(&["a".into()]);
    assert_eq!(reply(&mut next).await, "*2 a x");
    assert!(frontend.waiters.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_wrong_type_ends_the_wait_only_at_the_destination() {
    let (frontend, _) = start_v2();
    let (mut mover, mut popper) = (blocked(&frontend, "BRPOPLPUSH a b 0").await, blocked(&frontend, "BLPOP a 0").await);
    Client::of(&frontend).call("MSET a text b text").await;
    sleep(POLL).await;
    assert_eq!(frontend.waiters.clients(), 2);
    Client::of(&frontend).call("DEL a; RPUSH a x").await;
    assert!(reply(&mut mover).await.starts_with("-WRONGTYPE"));
    assert_eq!(reply(&mut popper).await, "*2 a x");
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_repeated_only_if_it_had_no_effect() {
    for (failure, expected) in
        [(Failure::Unavailable("down".into()), Some("*2 a x")), (Failure::Final("lost".into()), None)]
    {
        let (frontend, fake) = start_v2();
        let mut client = blocked(&frontend, "BLPOP a b 0").await;
        fake.0.lock().broken = Some(("b".into(), failure));
        Client::of(&frontend).call("RPUSH a x").await;
        sleep(MINUTE).await;
        fake.0.lock().broken = None;
        assert_eq!(timeout(POLL, client.receive()).await.unwrap().as_deref(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_reaches_every_reader_and_one_consumer_of_each_group() {
    let (frontend, _) = start_v2();
    let (mut writer, mut served) = (Client::of(&frontend), Vec::new());
    writer.call("XADD s 1 f old; XGROUP CREATE s g $; XGROUP CREATE s h $").await;
    for (command, id) in [("XREAD", '$'), ("XREAD", '$'), ("XREADGROUP GROUP g c", '>'), ("XREADGROUP GROUP h c", '>')]
    {
        served.push(blocked(&frontend, &format!("{command} BLOCK 0 STREAMS s {id}")).await);
    }
    let mut second = blocked(&frontend, "XREADGROUP GROUP g d BLOCK 0 STREAMS s >").await;
    writer.call("XADD s 2 f new").await;
    for client in &mut served {
        assert_eq!(reply(client).await, "*1 *2 s *1 *2 2-0 *2 f new");
    }
    sleep(MOMENT).await;
    writer.call("FLUSHALL").await;
    sleep(POLL).await;
    assert!(reply(&mut second).await.starts_with("-NOGROUP"));
}

#[tokio::test(start_paused = true)]
async fn an_admin_sees_and_unblocks_a_client() {
    for (mode, expected) in [("TIMEOUT", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        let (frontend, _) = start_v2();
        let (mut client, mut admin) = (blocked(&frontend, "BLPOP a 0").await, Client::of(&frontend));
        assert!(admin.call("INFO clients").await.contains("blocked_clients:1"));
        assert!(admin.call("CLIENT LIST").await.contains("flags=b"));
        assert_eq!(admin.call(&format!("CLIENT UNBLOCK 1 {mode}; CLIENT UNBLOCK 1")).await, ":1; :0");
        assert_eq!(reply(&mut client).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn info_counts_awaited_keys_and_the_failure_of_a_blocked_command() {
    let (frontend, _) = start_v2();
    let mut client = Client::of(&frontend);
    client.call("XGROUP CREATE s g $ MKSTREAM").await;
    let _pop = blocked(&frontend, "BLPOP a 0").await;
    let mut reader = blocked(&frontend, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >").await;
    assert!(client.call("INFO clients").await.contains("total_blocking_keys:2 total_blocking_keys_on_nokey:1"));
    client.call("XGROUP DESTROY s g").await;
    reader.receive().await;
    assert!(client.call("INFO all").await.contains("failed_calls=1  # Errorstats errorstat_NOGROUP:count=1"));
}
