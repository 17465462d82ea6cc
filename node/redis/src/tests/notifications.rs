use thermocline_structures::keys;

use super::pair::start_pair;
use super::support::{Client, node, start_v2};

#[tokio::test(start_paused = true)]
async fn the_flags_and_the_events_reach_other_nodes() {
    let (nodes, _) = start_pair();
    let [mut listener, mut writer] = nodes.each_ref().map(Client::of);
    listener.call("CONFIG SET notify-keyspace-events K$; SUBSCRIBE __keyspace@3__:a").await;
    writer.call("SELECT 3; SET a 1; PUBLISH __keyspace@3__:a end").await;
    assert_eq!(listener.receive().await.unwrap(), "*3 message __keyspace@3__:a set");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_reports_the_reclaimed_keys_that_are_absent() {
    let (frontend, fake) = start_v2();
    Client::of(&frontend).call("CONFIG SET notify-keyspace-events Ex; SET extended 1").await;
    let restarted = node(&fake, 2);
    let mut listener = Client::of(&restarted);
    listener.call("PSUBSCRIBE *").await;
    restarted.expired(vec!["extended".into(), keys::system(b"s"), keys::stored(2, &"gone".into())]).await;
    assert_eq!(listener.call("PING").await, "*4 pmessage * __keyevent@2__:expired gone");
    assert!(restarted.reports_expiry());
    let replies = Client::of(&restarted).call("INFO stats; CONFIG RESETSTAT; INFO stats").await;
    let (before, after) = replies.split_once("+OK").unwrap();
    assert!(before.contains("expired_keys:2 ") && after.contains("expired_keys:0 "), "{replies}");
}
