//! The commands of a client whose input has ended.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::support::{Client, start_v2};

const ELECTION: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_delayed_command_is_dropped_with_all_later_ones_however_much_input_follows() {
    for (later, timeout) in [(1, Duration::ZERO), (1, ELECTION), (20_000, ELECTION)] {
        let (frontend, fake) = start_v2();
        let mut client = Client::of(&frontend);
        fake.0.lock().is_electing = true;
        client.send(&format!("PING; SET a 1; PING; {}", "SET b 1; ".repeat(later))).await;
        sleep(timeout).await;
        client.stream.shutdown().await.unwrap();
        sleep(ELECTION).await;
        fake.0.lock().is_electing = false;
        assert_eq!(client.receive().await.unwrap(), "+PONG");
        assert!(client.receive().await.unwrap().starts_with("-ERR the input ended"));
        assert_eq!(client.receive().await, None);
        assert_eq!(fake.0.lock().writes, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_waited_for_an_election_can_half_close_later() {
    let (frontend, fake) = start_v2();
    let mut client = Client::of(&frontend);
    fake.0.lock().is_electing = true;
    for _ in 0..2 {
        client.send("INCR a").await;
        sleep(ELECTION).await;
    }
    fake.0.lock().is_electing = false;
    sleep(ELECTION).await;
    client.send("INCR a; GET a").await;
    client.stream.shutdown().await.unwrap();
    for reply in [Some(":1"), Some(":2"), Some(":3"), Some("3"), None] {
        assert_eq!(client.receive().await.as_deref(), reply);
    }
}
