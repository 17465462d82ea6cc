//! Nodes with many worker threads have several framed connections to each peer.

use anyhow::{Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec, until};

use crate::redis_port::plaintext;

/// Gives the nodes three stripes, two and one.
const LAUNCHER: &str = r#"case "$2" in */main-0/*) workers=6;; */main-1/*) workers=4;; *) workers=1;; esac
exec env TOKIO_WORKER_THREADS=$workers "$NODE" "$@""#;
const CLIENTS: usize = 18;
const ROUNDS: usize = 10;

/// Clients of every node write to both shards, and read their values back. Returns the wrong replies. It fails on an error reply.
fn wrong_replies(cluster: &Cluster) -> Result<Vec<String>> {
    let run = |client: usize| -> Result<Vec<String>> {
        let (mut connection, mut wrong) = (plaintext(cluster, NODES[client % NODES.len()])?, Vec::new());
        for (round, prefix) in ["a", "z"].repeat(ROUNDS).into_iter().enumerate() {
            let (key, value) = (format!("{prefix}{client}"), format!("{client}:{round}"));
            connection.check(&[(&format!("SET {key} {value}"), "OK")])?;
            let reply = connection.call(&format!("GET {key}"))?;
            ensure!(!reply.starts_with("TRYAGAIN"), "{reply}");
            wrong.extend((reply != value).then(|| format!("{key} is {reply} instead of {value}")));
        }
        Ok(wrong)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || run(client))).collect();
        Ok(threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Result<Vec<_>>>()?.concat())
    })
}

fn has_opened(cluster: &Cluster, node: &str, stripe: usize) -> Result<bool> {
    let log = std::fs::read_to_string(cluster.node_directory(node).join("node.log"))?;
    let field = format!("stripe={stripe}");
    Ok(log.lines().any(|line| line.contains("opened a framed connection") && line.ends_with(&field)))
}

#[test]
fn nodes_with_unequal_numbers_of_stripes_serve_each_others_requests() -> Result<()> {
    // With one worker, the first start logs only stripe 0 on any host.
    let cluster = Cluster::start(Spec::default().paused().redis().env("TOKIO_WORKER_THREADS", "1"))?;
    cluster.split("m")?;
    cluster.relaunch(LAUNCHER)?;
    until("all stripes are open, which needs an open file limit of 8192", || {
        assert_eq!(wrong_replies(&cluster)?, [""; 0]);
        for (node, stripe) in [("main-0", 1), ("main-0", 2), ("main-1", 1)] {
            ensure!(has_opened(&cluster, node, stripe)?, "{node} lacks stripe {stripe}");
        }
        Ok(())
    })?;
    assert_eq!(wrong_replies(&cluster)?, [""; 0]);
    assert!(!has_opened(&cluster, "main-1", 2)? && !has_opened(&cluster, "main-2", 1)?);
    cluster.finish()
}
