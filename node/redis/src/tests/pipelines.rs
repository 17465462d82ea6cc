//! Pipelines that are written whole before any reply is read.

use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::support::{Client, POOL_BYTES, start};

/// The size of the commands and replies, so that a pipeline fills the pool with few of them.
const BYTES: usize = 4096;
const POOL_FULL: usize = POOL_BYTES / BYTES;

/// Commands with a short reply.
fn writes(count: usize) -> String {
    format!("SET k {}; ", "v".repeat(BYTES)).repeat(count)
}

async fn replies(client: &mut Client, count: usize) -> Vec<String> {
    let mut replies = Vec::new();
    for _ in 0..count {
        replies.push(client.receive().await.unwrap());
    }
    replies
}

/// A client whose unread replies fill its socket.
async fn behind_in_reading(client: &mut Client) -> usize {
    let count = 32;
    client.send(&format!("{}{}", writes(1), "GET k; ".repeat(count))).await;
    1 + count
}

#[tokio::test(start_paused = true)]
async fn pipelines_with_few_replies_may_exceed_the_pool() {
    let (frontend, _) = start();
    let run = async |_| {
        let mut client = Client::of(&frontend);
        let earlier = behind_in_reading(&mut client).await;
        client.send(&writes(POOL_FULL)).await;
        assert!(replies(&mut client, earlier + POOL_FULL).await[earlier..].iter().all(|reply| reply == "+OK"));
    };
    join_all((0..2).map(run)).await;
    assert_eq!(frontend.statistics().slow_clients.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn commands_that_are_larger_than_their_replies_do_not_pile_up() {
    let (frontend, _) = start();
    let mut client = Client::of(&frontend);
    let pair = format!("{}ECHO {}; ", writes(1), "e".repeat(BYTES / 8));
    client.send(&pair.repeat(POOL_FULL / 2)).await;
    sleep(Duration::from_secs(1)).await;
    assert!(frontend.memory().0 < POOL_BYTES / 8, "{:?}", frontend.memory());
    assert!(replies(&mut client, POOL_FULL).await.iter().all(|reply| !reply.starts_with('-')));
}

#[tokio::test(start_paused = true)]
async fn the_commands_beyond_the_limit_get_an_error_and_do_not_run() {
    let ((frontend, _), text, count) = (start(), "e".repeat(BYTES), 2 * POOL_FULL);
    let mut client = Client::of(&frontend);
    client.call(&writes(1)).await;
    client.send(&format!("INCR n; GET k; ECHO {text}; ").repeat(count)).await;
    assert!(frontend.memory().0 <= POOL_BYTES);

    let replies = replies(&mut client, 3 * count).await;
    let ran = replies.iter().take_while(|reply| !reply.starts_with('-')).count();
    assert!((3 * POOL_FULL / 8..3 * POOL_FULL).contains(&ran), "{ran}");
    assert!(replies[ran..].iter().all(|reply| reply.starts_with("-ERR the pipeline")));
    assert_eq!(client.receive().await, None);
    assert_eq!(Client::of(&frontend).call("GET n").await, ran.div_ceil(3).to_string());
    sleep(Duration::from_secs(1)).await;
    assert_eq!((frontend.memory().0, frontend.statistics().slow_clients.get()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_late_and_slowly_while_it_writes_has_no_limit() {
    let ((frontend, _), count) = (start(), 2 * POOL_FULL);
    let (mut reader, mut writer) = tokio::io::split(Client::of(&frontend).stream);
    let text = "e".repeat(BYTES);
    let (commands, reply) = (format!("ECHO {text}\r\n").repeat(count), format!("${BYTES}\r\n{text}\r\n"));
    let read = async {
        sleep(Duration::from_secs(29)).await;
        let mut received = vec![0; reply.len()];
        for _ in 0..count {
            reader.read_exact(&mut received).await.unwrap();
            assert!(received == reply.as_bytes());
            sleep(Duration::from_millis(50)).await;
        }
    };
    let (written, ()) = tokio::join!(writer.write_all(commands.as_bytes()), read);
    written.unwrap();
}
