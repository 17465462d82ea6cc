use std::time::Duration;

use futures::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::support::{Client, POOL_BYTES, start};

const CLIENTS: usize = 48;
/// As 2 MiB in a node's smallest pool.
const VALUE_BYTES: usize = POOL_BYTES / 16;

#[tokio::test(start_paused = true)]
async fn large_commands_wait_for_as_long_as_others_make_progress() {
    let (frontend, _) = start();
    let command = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES}\r\n{}", "v".repeat(VALUE_BYTES));
    let write_slowly = async |_| {
        let mut client = Client::of(&frontend);
        client.stream.write_all(command.as_bytes()).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        client.stream.write_all(b"\r\n").await.unwrap();
        assert_eq!(client.receive().await.unwrap(), "+OK");
    };
    join_all((0..CLIENTS).map(write_slowly)).await;
}

#[tokio::test(start_paused = true)]
async fn admitted_commands_have_room_to_finish() {
    for script in ["SET k # EX 9; SET k #; GET k", "GETSET k #", "MULTI; SET k #; EXEC", "MSET k # kk #"] {
        let ((frontend, _), commands) = (start(), script.replace('#', &"v".repeat(VALUE_BYTES)));
        let run = async |_| {
            let mut client = Client::of(&frontend);
            for _ in 0..2 {
                let replies = client.call(&commands).await;
                assert!(!replies.contains("buffers"), "{script}: {replies:.200}");
            }
        };
        join_all((0..CLIENTS).map(run)).await;
    }
}
