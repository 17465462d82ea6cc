use thermocline_structures::keys;

use super::support::{Client, start, start_v2};

#[tokio::test(start_paused = true)]
async fn each_database_has_its_own_keys() {
    let (frontend, fake) = start_v2();
    let (mut zero, mut one) = (Client::of(&frontend), Client::of(&frontend));
    zero.call("MSET a 0 b 0").await;
    assert_eq!(one.call("SELECT 1; GET a; SET a 1 PX 5000; GET a; GET b").await, "+OK; $-1; +OK; 1; $-1");
    assert_eq!(one.call("DBSIZE; KEYS *; SCAN 0; RANDOMKEY").await, ":1; *1 a; *2 0 *1 a; a");
    assert_eq!(zero.call("DBSIZE; SCAN 0 COUNT 2").await, ":2; *2 0 *2 a b");
    assert_eq!(
        zero.call("INFO keyspace").await,
        "# Keyspace db0:keys=2,expires=0,avg_ttl=0 db1:keys=1,expires=1,avg_ttl=5000 "
    );
    assert_eq!(one.call("FLUSHDB; DBSIZE; SET c 1").await, "+OK; :0; +OK");
    assert_eq!(zero.call("GET a; FLUSHDB; DBSIZE").await, "0; +OK; :0");
    assert_eq!(one.call("GET c; RESET; GET c; FLUSHALL; INFO keyspace").await, "1; +RESET; $-1; +OK; # Keyspace ");
    assert!(fake.0.lock().records.entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_select_in_a_transaction_takes_effect_with_the_commit() {
    let mut client = Client::of(&start_v2().0);
    client.call("MULTI; SET a 0; SELECT 2; SELECT 16; SET a 2").await;
    assert_eq!(client.call("EXEC; GET a").await, "*4 +OK +OK -ERR DB index is out of range +OK; 2");
    client.call("WATCH a; INCR a; MULTI; SELECT 0").await;
    assert_eq!(client.call("EXEC; GET a; SELECT 0; GET a").await, "*-1; 3; +OK; 0");
}

#[tokio::test(start_paused = true)]
async fn names_that_are_no_valid_stored_keys_are_listed_watched_and_flushed() {
    let (frontend, fake) = start_v2();
    let mut client = Client::of(&frontend);
    for database in [0, 15] {
        for name in [&b""[..], b"\xff\xffa", b"\xff\xfe\xff\xff\xff", &[b'n'; 5000], &keys::system(b"f")] {
            client.call(&format!("SELECT {database}")).await;
            client.call_words(&[b"WATCH", name]).await;
            client.call_words(&[b"SET", name, b"v"]).await;
            assert_eq!(client.call_words(&[b"GET", name]).await, "v");
            let text = String::from_utf8_lossy(name);
            assert_eq!(client.call("KEYS *; SCAN 0 TYPE string").await, format!("*1 {text}; *2 0 *1 {text}"));
            assert_eq!(client.call("KEYS x*; DBSIZE; MULTI; EXEC; FLUSHDB").await, "*0; :1; +OK; *-1; +OK");
            assert!(fake.0.lock().records.entries.is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watch_sees_a_key_that_was_created_and_deleted() {
    let mut client = Client::of(&start_v2().0);
    for (written, reply) in [("a", "*-1"), ("b", "*0")] {
        client.call(&format!("WATCH a; SET {written} 1")).await;
        assert_eq!(client.call(&format!("DEL {written}; MULTI; EXEC")).await, format!(":1; +OK; {reply}"));
    }
}

#[tokio::test(start_paused = true)]
async fn many_missing_keys_can_be_watched_at_a_leader_that_keeps_few_tokens() {
    let names: Vec<_> = (0..3000).map(|index| format!("k{index}")).collect();
    for (capacity, written, reply) in [(Some(2500), "other", "*0"), (Some(2500), "k0", "*-1"), (None, "k2999", "*-1")] {
        let (frontend, fake) = start_v2();
        fake.0.lock().token_capacity = capacity;
        let mut client = Client::of(&frontend);
        for names in names.chunks(1500) {
            assert_eq!(client.call(&format!("WATCH {}", names.join(" "))).await, "+OK");
        }
        client.call(&format!("SET {written} 1")).await;
        assert_eq!(client.call(&format!("DEL {written}; MULTI; EXEC")).await, format!(":1; +OK; {reply}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_discards_the_whole_transaction() {
    let mut client = Client::of(&start_v2().0);
    client.call(&format!("SET live 1; MULTI; DEL live; XGROUP CREATE s {} 0 MKSTREAM", "g".repeat(2000))).await;
    client.refused("EXEC", "-EXECABORT Transaction discarded because of: ").await;
    assert_eq!(client.call("GET live").await, "1");
}

#[tokio::test(start_paused = true)]
async fn before_the_upgrade_new_commands_are_refused_and_a_select_closes_the_connection() {
    let (frontend, _) = start();
    let mut client = Client::of(&frontend);
    for command in ["BLPOP b 1", "INCR ", "GET ", "COPY a b DB 1", "SCRIPT FLUSH"] {
        let replies = client.call(&format!("SELECT 0; SET a 1; {command}; INCR a")).await;
        assert_eq!(replies, "+OK; +OK; -TRYAGAIN upgrading; :2", "{command}");
    }
    client.send("SELECT 1; FLUSHDB").await;
    assert_eq!([client.receive().await, client.receive().await], [Some("-TRYAGAIN upgrading".to_owned()), None]);
    assert_eq!(Client::of(&frontend).call("GET a").await, "2");
}

#[tokio::test(start_paused = true)]
async fn an_invalid_move_has_the_same_reply_before_and_after_the_upgrade() {
    for (frontend, _) in [start(), start_v2()] {
        let mut client = Client::of(&frontend);
        client.refused("MOVE a 0", "-ERR source and destination objects are the same").await;
        client.call("MULTI; MOVE a 16; INCR a").await;
        assert_eq!(client.call("EXEC").await, "*2 -ERR DB index is out of range :1");
    }
}

#[tokio::test(start_paused = true)]
async fn listings_in_a_transaction_see_its_earlier_writes() {
    let mut client = Client::of(&start_v2().0);
    client.call("SET a 1; MULTI; KEYS *; INCR b; DBSIZE; DEL a; KEYS *; RANDOMKEY; SCAN 0; SELECT 1; DBSIZE").await;
    assert_eq!(client.call("EXEC").await, "*9 *1 a :1 :2 :1 *1 b b *2 0 *1 b +OK :0");
    Client::of(&start().0).refused("MULTI; DBSIZE", "+OK; -TRYAGAIN").await;
}
