use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::support::{Client, Fake, start_v2};
use crate::Frontend;

/// Also the limit on a string.
const POOL_BYTES: usize = 9 << 20;

fn start() -> (Arc<Frontend>, Arc<Fake>) {
    let (_, fake) = start_v2();
    (Frontend::new(fake.clone(), fake.clone(), fake.clone(), POOL_BYTES, 1), fake)
}

#[tokio::test(start_paused = true)]
async fn a_string_as_large_as_the_pool_passes_in_a_block_and_a_longer_one_gets_an_error() {
    let ((frontend, fake), value) = (start(), vec![b'v'; POOL_BYTES + 1]);
    let (mut client, longest) = (Client::of(&frontend), &value[1..]);
    assert_eq!(client.call("CONFIG GET proto-max-bulk-len; MULTI").await, "*2 proto-max-bulk-len 9437184; +OK");
    assert_eq!(client.call_words(&[b"SET", &b"k"[..], longest]).await, "+QUEUED");
    assert_eq!(client.call("EXEC; MULTI").await, "*1 +OK; +OK");
    assert_eq!(client.call_words(&[b"SET", &b"a"[..], longest]).await, "+QUEUED");
    assert!(client.call_words(&[b"SET", &b"b"[..], longest]).await.contains("together exceed the limit of 9 MiB"));
    client.refused("EXEC", "-EXECABORT").await;
    assert_eq!(client.call_words(&[b"SET", &b"k"[..], &value]).await, "-ERR an argument exceeds the limit of 9 MiB");
    assert_eq!(client.call_words(&[b"RPUSH", &b"l"[..], longest]).await, "-ERR an argument exceeds the limit of 8 MiB");
    assert!(client.call("GET k").await.as_bytes() == longest);

    fake.0.lock().is_upgraded = false;
    assert_eq!(client.call_words(&[b"SET", &b"k"[..], longest]).await, "-ERR an argument exceeds the limit of 8 MiB");
    assert_eq!(frontend.memory().0, 0);
}

#[tokio::test(start_paused = true)]
async fn one_connection_at_a_time_has_the_overdraft_and_the_others_keep_the_pool() {
    let (frontend, _) = start();
    let [mut stalled, mut waiting, mut other] = [(); 3].map(|()| Client::of(&frontend));
    other.call("SETRANGE k 9000000 x").await;
    stalled.stream.write_all(b"*3\r\n$3\r\nSET\r\n$1\r\ns\r\n$9000000\r\nv").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    waiting.send("GET k").await;
    assert_eq!(other.call(&format!("SET small {}; STRLEN small", "v".repeat(100_000))).await, "+OK; :100000");
    assert!(tokio::time::timeout(Duration::from_secs(20), waiting.receive()).await.is_err());
    assert_eq!(waiting.receive().await.unwrap().len(), 9_000_001);
    assert_eq!(frontend.statistics().slow_clients.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_get_beside_writes_returns_one_version() {
    let (frontend, _) = start();
    let [mut reader, mut writer] = [(); 2].map(|()| Client::of(&frontend));
    let mark = async |writer: &mut Client, digit: usize| {
        writer.call(&format!("MULTI; SETRANGE k 0 {digit}; SETRANGE k 8400000 {digit}; EXEC")).await
    };
    mark(&mut writer, 0).await;
    let (value, ()) = tokio::join!(reader.call("GET k"), async {
        for digit in 1..10 {
            mark(&mut writer, digit).await;
        }
    });
    assert_eq!((value.len(), &value[..1]), (8_400_001, &value[8_400_000..]));
}

#[tokio::test(start_paused = true)]
async fn pipelined_gets_expand_a_sparse_bitmap() {
    let mut client = Client::of(&start().0);
    client.call("SET a 1; SETBIT b 400001 1; GET a").await;
    assert!(client.call("GET a; GET b; GET a").await == format!("1; {}@; 1", "\0".repeat(50_000)));
}
