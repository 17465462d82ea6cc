use std::time::Duration;

use tokio::time::sleep;

use super::support::{Client, node, start_v2};

#[tokio::test(start_paused = true)]
async fn a_node_is_the_primary_of_all_slots_except_for_libraries_that_only_probe() {
    let mut client = Client::of(&start_v2().0);
    let id = client.call("CLUSTER MYID").await;
    assert_eq!(client.call("CLUSTER SLOTS").await, format!("*1 *3 :0 :16383 *4 127.0.0.2 :6379 {id} *0"));
    assert!(client.call("CLUSTER NODES").await.starts_with(&format!("{id} 127.0.0.2:6379@6379 myself,master")));
    assert_eq!(client.call("CLUSTER KEYSLOT 123456789; CLUSTER KEYSLOT }a{123456789}{b}").await, ":12739; :12739");
    assert_ne!(client.call("CLUSTER KEYSLOT {}a").await, client.call("CLUSTER KEYSLOT {}b").await);
    client.call("CLIENT SETINFO lib-name SE.Redis").await;
    client.refused("CLUSTER NODES", "-ERR This instance has cluster support disabled").await;
}

#[tokio::test(start_paused = true)]
async fn sentinel_answers_for_any_name_and_needs_no_permission() {
    let grant = thermocline_structures::Grant { prefix: "app/".into(), writes: false };
    let mut client = Client::behind(&start_v2().0, Some(Box::new(grant)));
    let replies = client.call("SENTINEL get-master-addr-by-name jobs; SENTINEL SENTINELS jobs; SENTINEL SLAVES jobs");
    assert_eq!(replies.await, "*2 127.0.0.2 6379; *0; *0");
    let masters = client.call("SENTINEL MASTERS").await;
    assert!(masters.starts_with("*2 *18 name mymaster ip 127.0.0.2 port 6379 "), "{masters}");
    assert!(masters.contains("name jobs ip"), "{masters}");
    client.refused("SENTINEL FAILOVER jobs", "-ERR unknown subcommand").await;
    client.refused("SUBSCRIBE +other", "-NOPERM").await;
    assert_eq!(client.call("SUBSCRIBE +switch-master").await, "*3 subscribe +switch-master :1");
}

#[tokio::test(start_paused = true)]
async fn config_set_applies_all_of_its_parameters_or_none() {
    let (frontend, fake) = start_v2();
    let (mut client, get) = (Client::of(&frontend), "CONFIG GET notify* list-max-listpack-size");
    let set = "CONFIG SET notify-keyspace-events Ex list-max-ziplist-size 4 maxmemory-policy";
    client.refused(&format!("{set} allkeys-lru"), "-ERR CONFIG SET failed").await;
    assert_eq!(client.call(get).await, "*4 list-max-listpack-size -2 notify-keyspace-events ");
    client.call(&format!("{set} noeviction; FLUSHALL")).await;
    assert_eq!(client.call(get).await, "*4 list-max-listpack-size 4 notify-keyspace-events xE");
    assert_eq!(Client::of(&node(&fake, 2)).call("CONFIG GET notify*").await, "*2 notify-keyspace-events xE");
}

#[tokio::test(start_paused = true)]
async fn resetstat_resets_info_but_not_the_metrics() {
    let (frontend, _) = start_v2();
    let replies = Client::of(&frontend).call("GET; GET; CONFIG RESETSTAT; GET; INFO errorstats").await;
    assert!(replies.ends_with("errorstat_ERR:count=1 "), "{replies}");
    assert_eq!(frontend.statistics().errors().next(), Some(("ERR", 3)));
}

#[tokio::test(start_paused = true)]
async fn info_lists_only_small_databases_and_a_bounded_part_of_one_without_an_estimate() {
    let (frontend, fake) = start_v2();
    let mut client = Client::of(&frontend);
    client.call("SET a 1").await;
    let (_, entry) = fake.0.lock().records.entries.pop_first().unwrap();
    fake.0.lock().records.entries.extend((0..80_000).map(|key| (key.to_string().into(), entry.clone())));
    let reply = client.call("SELECT 1; SET a 1; INFO keyspace").await;
    assert!(reply.contains("db0:keys=32000,"), "{reply}");

    let estimate = |keys, bytes| crate::KeyCount { keys, records: keys, bytes, ..Default::default() };
    let estimates = [estimate(81_000, 1 << 20), estimate(7, 70), estimate(100, 800 << 20), estimate(5, 50)];
    fake.0.lock().estimates = (0..).zip(estimates).collect();
    sleep(Duration::from_secs(1)).await;
    let calls = fake.0.lock().calls;
    let reply = client.call("INFO keyspace").await.replace(",expires=0,avg_ttl=0", "");
    assert_eq!(reply, "# Keyspace db0:keys=81000 db1:keys=1 db2:keys=100 ");
    assert!(fake.0.lock().calls - calls < 5);

    fake.0.lock().failure = Some(crate::Failure::Unavailable("no leader".to_owned()));
    assert!(client.call("INFO keyspace").await.contains("db1:keys=7,"));
}

#[tokio::test(start_paused = true)]
async fn a_plain_info_lists_no_database_of_more_than_a_few_keys() {
    let (frontend, fake) = start_v2();
    let mut client = Client::of(&frontend);
    client.call("SET a 1; SELECT 1; SET a 1").await;
    let (_, entry) = fake.0.lock().records.entries.pop_first().unwrap();
    fake.0.lock().records.entries.extend((0..2000).map(|key| (key.to_string().into(), entry.clone())));
    fake.0.lock().estimates = [(0, crate::KeyCount { keys: 1990, records: 1990, ..Default::default() })].into();
    for command in ["INFO", "INFO all"] {
        let reply = client.call(command).await.replace(",expires=0,avg_ttl=0", "");
        assert!(reply.ends_with("db0:keys=1990 db1:keys=1 "), "{reply}");
    }
    assert!(fake.0.lock().scanned <= 2);
    assert!(client.call("INFO keyspace").await.contains("db0:keys=2000,"));
}

#[tokio::test(start_paused = true)]
async fn client_reply_drops_the_replies_of_commands_that_still_run() {
    let mut client = Client::of(&start_v2().0);
    client.send("CLIENT REPLY OFF; INCR a; GET a; NOSUCH; CLIENT REPLY ON; CLIENT REPLY SKIP; INCR a; INCR a").await;
    assert_eq!([client.receive().await.unwrap(), client.receive().await.unwrap()], ["+OK", ":3"]);
}

#[tokio::test(start_paused = true)]
async fn errors_are_attributed_to_their_commands_in_pipelines_and_transactions() {
    let mut client = Client::of(&start_v2().0);
    client.call("GET; SET a x; INCR a; SET a y; MULTI; INCR a; SET a z; EXEC").await;
    let info = client.call("INFO commandstats").await;
    for (name, rejected, failed) in [("get", 1, 0), ("set", 0, 0), ("incr", 0, 2), ("exec", 0, 0)] {
        let line = info.split(' ').find(|line| line.starts_with(&format!("cmdstat_{name}:"))).unwrap();
        assert!(line.ends_with(&format!("rejected_calls={rejected},failed_calls={failed}")), "{line}");
    }
}

#[test]
fn the_number_of_error_codes_is_bounded() {
    let statistics = crate::Statistics::new();
    (0..200).chain([0]).for_each(|code| statistics.count_error(format!("E{code} text").as_bytes()));
    let counts = statistics.errors_since_reset();
    assert_eq!((counts.len(), counts["E0"], counts["ERR"]), (129, 2, 72));
}
