use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_structures::Grant;
use tokio::time::{sleep, timeout};

use super::support::{Client, Fake, POOL_BYTES, node, start_v2};
use crate::{Failure, Frontend};

const FLUSH: &str = "_";

/// A RESP3 client that tracks with these options, and a client of another node.
async fn start(options: &str) -> (Client, Client, Arc<Frontend>, Arc<Fake>) {
    let (frontend, fake) = start_v2();
    let mut client = Client::of(&frontend);
    assert!(client.call(format!("HELLO 3; CLIENT TRACKING ON {options}").trim()).await.ends_with("+OK"));
    (client, Client::of(&node(&fake, 2)), frontend, fake)
}

/// The names of an invalidation, or [`FLUSH`].
fn names_in(reply: &str) -> Option<Vec<&str>> {
    Some(reply.strip_prefix(">2 invalidate ")?.split(' ').filter(|word| !word.starts_with('*')).collect())
}

/// The invalidations that arrive until the connection is quiet.
async fn invalidated(client: &mut Client) -> String {
    let mut names = Vec::new();
    while let Ok(reply) = timeout(Duration::from_millis(500), client.receive()).await {
        names.push(names_in(&reply.unwrap()).unwrap().join(" "));
    }
    names.join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_read_key_is_invalidated_once_and_only_by_a_later_change() {
    let (mut client, mut writer, ..) = start("").await;
    client.call("GET missing").await;
    writer.call("SET a 1; SET a 2; HSET h f v; SET other 1").await;
    assert_eq!(client.call("GET a; HGET h f; EVAL_RO return(1) 1 s; SELECT 1; GET other").await, "2; v; :1; +OK; _");
    assert_eq!(invalidated(&mut client).await, "");
    writer.call("SET other 2; SETNX a 3; GET a").await;
    assert_eq!(invalidated(&mut client).await, "");
    for (write, name) in
        [("INCR a", "a"), ("INCR a", ""), ("DEL h", "h"), ("SET s 1", "s"), ("SET missing 1", "missing")]
    {
        writer.call(write).await;
        assert_eq!(invalidated(&mut client).await, name, "{write}");
    }
    writer.call("FLUSHDB").await;
    assert_eq!(invalidated(&mut client).await, "");
    writer.call("SELECT 1; SET other 1").await;
    assert_eq!(invalidated(&mut client).await, "other");
    client.call("GET other").await;
    writer.call("FLUSHDB").await;
    assert_eq!(invalidated(&mut client).await, FLUSH);
}

#[tokio::test(start_paused = true)]
async fn a_write_through_the_same_node_invalidates_before_its_reply() {
    let (mut client, _, frontend, fake) = start("").await;
    client.call("MGET a b").await;
    fake.0.lock().journal.lock().is_stalled = true;
    Client::of(&frontend).call("SET a 1; DEL c").await;
    assert_eq!(client.call("PING").await, ">2 invalidate *1 a");
}

#[tokio::test(start_paused = true)]
async fn client_caching_applies_to_the_next_command_or_transaction() {
    for (options, answer, expected) in [("OPTIN", "YES", "b d e"), ("OPTOUT", "NO", "a c f")] {
        let (mut client, mut writer, ..) = start(options).await;
        let caching = format!("CLIENT CACHING {answer}");
        client.call(&format!("GET a; {caching}; GET b; GET c; {caching}; MULTI; PTTL d; GET e; EXEC; GET f")).await;
        writer.call("MSET a 1 b 1 c 1 d 1 e 1 f 1").await;
        assert_eq!(invalidated(&mut client).await, expected);
    }
    let (mut client, ..) = start("OPTIN").await;
    client.call("MULTI; CLIENT CACHING YES; GET a; EXEC").await;
    assert_eq!(invalidated(&mut client).await, "a");
}

#[tokio::test(start_paused = true)]
async fn prefixes_cover_all_databases_and_noloop_hides_only_own_changes() {
    let (mut client, mut writer, ..) = start("BCAST PREFIX a PREFIX b NOLOOP").await;
    writer.call("MSET a1 1 b1 1 c1 1; SELECT 2; SET a2 1; SELECT 0").await;
    assert_eq!(invalidated(&mut client).await, "a1 b1 a2");
    client.call("SET a1 2; SET a1 3; SETNX b1 2").await;
    client.call("SET a1 4").await;
    assert_eq!(invalidated(&mut client).await, "");
    client.call("SET a1 5").await;
    writer.call("MSET a1 6 b1 6").await;
    assert_eq!(invalidated(&mut client).await, "a1 b1");
    writer.call(&format!("SET {} 1", "a".repeat(5000))).await;
    assert_eq!(invalidated(&mut client).await, FLUSH);

    let (mut client, mut writer, ..) = start("NOLOOP").await;
    client.call("MGET a b; SET a 1").await;
    writer.call("SET b 1").await;
    assert_eq!(invalidated(&mut client).await, "b");
}

#[tokio::test(start_paused = true)]
async fn invalidations_can_be_redirected_to_a_subscriber() {
    let (frontend, fake) = start_v2();
    let (mut subscriber, mut client) = (Client::of(&frontend), Client::of(&frontend));
    subscriber.call("SUBSCRIBE __redis__:invalidate").await;
    client.refused("CLIENT TRACKING ON REDIRECT 9", "-ERR The client ID you want redirect to does not exist").await;
    assert_eq!(client.call("CLIENT GETREDIR; CLIENT TRACKING ON REDIRECT 1; CLIENT GETREDIR").await, ":-1; +OK; :1");
    client.call("GET a").await;
    Client::of(&node(&fake, 2)).call("SET a 1").await;
    assert_eq!(subscriber.receive().await.unwrap(), "*3 message __redis__:invalidate *1 a");
    client.call("FLUSHALL").await;
    assert_eq!(subscriber.receive().await.unwrap(), "*3 message __redis__:invalidate $-1");

    drop(subscriber);
    client.call("HELLO 3; GET a; SET a 1").await;
    assert_eq!(client.receive().await.unwrap(), ">2 tracking-redir-broken :1");
    assert_eq!(client.call("CLIENT TRACKINGINFO").await, "%3 flags ~2 on broken_redirect redirect :1 prefixes *0");
}

#[tokio::test(start_paused = true)]
async fn contradictory_options_and_unreadable_prefixes_are_refused() {
    let (frontend, _) = start_v2();
    let mut client = Client::behind(&frontend, Some(Box::new(Grant { prefix: "app/".into(), writes: true })));
    for (command, error) in [
        ("CACHING YES", "-ERR CLIENT CACHING can be called only"),
        ("TRACKING MAYBE", "-ERR syntax"),
        ("TRACKING ON PREFIX", "-ERR syntax"),
        ("TRACKING ON OPTIN OPTOUT", "-ERR You can't specify both"),
        ("TRACKING ON BCAST OPTIN", "-ERR OPTIN and OPTOUT are not compatible"),
        ("TRACKING ON PREFIX app/", "-ERR PREFIX option requires"),
        ("TRACKING ON BCAST PREFIX app/ PREFIX app/a", "-ERR Prefix 'app/' overlaps with another"),
        ("TRACKING ON BCAST", "-NOPERM"),
        ("TRACKING ON BCAST PREFIX app", "-NOPERM"),
        ("TRACKINGINFO", "*6 flags *1 off redirect :-1 prefixes *0"),
        ("TRACKING ON BCAST PREFIX app/", "+OK"),
        ("TRACKING ON BCAST PREFIX app/a", "-ERR Prefix 'app/a' overlaps with an existing"),
        ("TRACKING ON", "-ERR You can't switch BCAST mode"),
        ("TRACKINGINFO", "*6 flags *2 on bcast redirect :0 prefixes *1 app/"),
    ] {
        client.refused(&format!("CLIENT {command}"), error).await;
    }
    client.refused("AUTH other password", "-ERR cannot log in as another user").await;
    assert_eq!(client.call("RESET; CLIENT GETREDIR").await, "+RESET; :-1");
}

#[tokio::test(start_paused = true)]
async fn caches_are_flushed_while_the_feed_stalls_and_when_it_resumes() {
    let (mut client, mut writer, _, fake) = start("").await;
    let journal = Arc::clone(&fake.0.lock().journal);
    client.call("GET a").await;
    journal.lock().is_stalled = true;
    for _ in 0..3 {
        let flush = timeout(Duration::from_millis(2010), client.receive()).await;
        assert_eq!(flush.unwrap().unwrap(), ">2 invalidate _");
    }
    client.call("GET a").await;
    writer.call("SET a 1").await;
    journal.lock().is_stalled = false;
    assert_eq!(invalidated(&mut client).await, FLUSH);

    fake.0.lock().failure = Some(Failure::Unavailable("no leader".to_owned()));
    assert_eq!(client.call("GET a").await, "1");
    assert_eq!(invalidated(&mut client).await, "a", "the key's deadline is unknown");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_invalidated_at_its_deadline() {
    let (mut client, mut writer, frontend, _) = start("").await;
    writer.call("SET a 1 PX 1000; SET b 1 PX 2000; HSET h f v g w; HPEXPIRE h 1200 FIELDS 1 f").await;
    client.call("MGET a b; HGET h f").await;
    frontend.tracking.table.lock().expire(frontend.host.now_ms() + 1500);
    assert_eq!(invalidated(&mut client).await, "a h");
}

#[tokio::test(start_paused = true)]
async fn the_table_is_bounded_and_nothing_runs_without_trackers() {
    let (mut client, _, frontend, fake) = start("").await;
    assert!(!frontend.tracking.is_active());
    let mut evicted = 0;
    for batch in 0..20 {
        let names: String = (0..50).map(|key| format!(" {batch}-{key}-{}", "x".repeat(1000))).collect();
        assert_eq!(client.call(&format!("EXISTS{names}")).await, ":0");
        evicted += invalidated(&mut client).await.split_whitespace().count();
        assert!(frontend.memory().0 <= POOL_BYTES / 4);
    }
    assert_eq!(evicted + frontend.tracking.table.lock().size().0, 1000);
    assert!(evicted > 0);
    client.call("CLIENT TRACKING OFF").await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!((frontend.memory().0, Arc::strong_count(&fake.0.lock().journal)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_flush_replaces_the_invalidations_of_a_client_that_does_not_read() {
    let (mut client, mut writer, frontend, _) = start("BCAST").await;
    for key in 0..1000 {
        writer.call(&format!("SET {key}{} 1", "x".repeat(2000))).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert!(frontend.memory().0 < 1 << 20);
    assert!(invalidated(&mut client).await.ends_with(FLUSH));
}

#[tokio::test(start_paused = true)]
async fn a_cache_is_never_left_stale_by_concurrent_writes() {
    for seed in 0..20 {
        let (mut client, remote, frontend, _) = start("").await;
        let (mut writers, mut cache) = ([remote, Client::of(&frontend)], BTreeMap::new());
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        for _ in 0..60 {
            let (name, writer) = (["a", "b"][random.random_range(0..2)], &mut writers[random.random_range(0..2)]);
            let write = [format!("INCR {name}"), format!("DEL {name}"), "FLUSHDB".to_owned(), "PING".to_owned()];
            let (write, delay) = (&write[random.random_range(0..4)], random.random_range(0..15));
            let writing = async {
                sleep(Duration::from_millis(delay)).await;
                writer.call(write).await
            };
            let reading = async {
                client.send(&format!("GET {name}")).await;
                // As in rueidis, an invalidation does not affect a read that is waiting for its reply.
                while let Ok(Some(reply)) = timeout(Duration::from_millis(120), client.receive()).await {
                    match names_in(&reply) {
                        Some(names) => cache.retain(|name, _| !names.contains(name) && names != [FLUSH]),
                        None => drop(cache.insert(name, reply.clone())),
                    }
                }
            };
            tokio::join!(writing, reading);
            for (name, value) in &cache {
                assert_eq!(writers[0].call(&format!("GET {name}")).await.replace("$-1", "_"), *value, "seed {seed}");
            }
        }
    }
}
