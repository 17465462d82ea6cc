//! `thermoctl stats` against a node without the Statistics service.

use tokio::process::Command;

use crate::command_line::Cluster;

#[tokio::test]
async fn stats_names_a_node_that_predates_the_service_and_says_what_to_do() {
    let old = Cluster::start().await;
    let mut thermoctl = Command::new(env!("CARGO_BIN_EXE_thermoctl"));
    let output = thermoctl.args(["--endpoints", &old.endpoints, "stats"]).output().await.unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{output:?}");
    assert!(message.contains("no statistics from") && message.contains("upgrade them"), "{message}");
}
