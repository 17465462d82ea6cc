//! Redis programs through the whole request core.

mod cluster;
mod eviction;
mod reads;
mod scripts;
mod staging;

use bytes::Bytes;
use thermocline_proto::replica::v1 as wire;
use thermocline_structures::{Options, Output, Program, Protocol};

use self::cluster::Cluster;
use crate::{Isolation, Store};

/// Runs a command. Returns its RESP2 reply with spaces for line ends, or its refusal.
async fn call(store: &Store, words: &[&str]) -> String {
    let mut program =
        Program::with_options(Protocol::Resp2, 1, 0, &Options { scale: 2, is_v3: true, ..Options::default() });
    program.push(&words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect::<Vec<_>>());
    let (keys, code) = program.into_parts();
    let output = Output::decode(
        store.run(wire::Program { keys, code, ..wire::Program::default() }, Isolation::Atomic).await.unwrap().unwrap(),
    );
    output.refusal.unwrap_or_else(|| String::from_utf8_lossy(&output.replies).trim_end().replace("\r\n", " "))
}

#[tokio::test]
async fn a_watch_token_changes_when_its_key_is_created_and_deleted() {
    let cluster = Cluster::start(&["m"]).await;
    let (store, keys) = (cluster.store(), ["a", "b", "y", "z"].map(Bytes::from));
    let before = store.watch_tokens(&keys).await.unwrap();
    for command in [&["SET", "a", "1"][..], &["RENAME", "a", "z"], &["DEL", "b", "y", "z"]] {
        call(&store, command).await;
    }
    let after = store.watch_tokens(&keys).await.unwrap();
    assert_eq!([0, 1, 2, 3].map(|index| before[index] == after[index]), [false, true, true, false]);
    cluster.stop().await;
}
