//! A range delete removes the keys that a scan lists, and no others.

use anyhow::Result;
use thermocline_client::KeyRange;
use thermocline_harness::{Cluster, NODES, Spec};

const LIBRARY: &str = "#!lua name=kept\nredis.register_function('answer', function() return 42 end)";
/// Sorts after the stored keys of the other databases.
const HIGH_KEY: &[u8] = b"\xff\xfe\xff\xff\xff";

fn redis<T: redis::FromRedisValue>(cluster: &Cluster, database: usize, words: &[&str]) -> Result<T> {
    let url = format!("redis://{}/{database}", cluster.redis(NODES[database % NODES.len()])?);
    Ok(redis::cmd(words[0]).arg(&words[1..]).query(&mut redis::Client::open(url)?.get_connection()?)?)
}

/// The number of keys in databases 0, 1 and 14.
fn sizes(cluster: &Cluster) -> Result<Vec<usize>> {
    [0, 1, 14].into_iter().map(|database| Ok(redis::<Vec<Vec<u8>>>(cluster, database, &["KEYS", "*"])?.len())).collect()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_open_range_spares_other_databases_and_functions_and_the_flushes_do_not() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let (client, long) = (cluster.client().await?, format!("zz/{}", "x".repeat(5000)));
    let fill = || {
        let words = ["MSET", "a", "1", "zz/1", "1", "zz/3", "1", &long, "1"];
        [0, 1, 14].into_iter().try_for_each(|database| redis::<()>(&cluster, database, &words))
    };
    let call = || redis::<u64>(&cluster, 0, &["FCALL", "answer", "0"]);
    fill()?;
    redis::<()>(&cluster, 0, &["FUNCTION", "LOAD", LIBRARY])?;
    cluster.split("zz/2")?;
    let url = cluster.repository();
    cluster.run(&["backup", &url])?;

    // A scan lists no key with so long a name either.
    cluster.run(&["del", "--start", "zz/"])?;
    assert_eq!((sizes(&cluster)?, call().ok()), (vec![2, 4, 4], Some(42)));
    for range in [KeyRange::new("zz/", "")?, KeyRange::prefix(&b"\xff"[..]), KeyRange::new("b", &b"\xff\xff"[..])?] {
        client.put(HIGH_KEY, "1").await?;
        client.delete_range(&range).await?;
        assert!(client.get(HIGH_KEY).await?.is_none());
        assert_eq!(sizes(&cluster)?, [2, 4, 4], "{range:?}");
    }

    redis::<()>(&cluster, 1, &["SET", "later", "1"])?;
    cluster.run(&["restore", &url, "--replace", "--yes"])?;
    assert_eq!(sizes(&cluster)?, [4, 4, 4]);

    cluster.run(&["restore", &url, "--prefix", "zz/", "--as", "old/"])?;
    assert_eq!(sizes(&cluster)?, [7, 7, 7]);
    cluster.run(&["del", "--prefix", "old/", "--all-databases"])?;
    assert_eq!(sizes(&cluster)?, [4, 4, 4]);

    redis::<()>(&cluster, 1, &["FLUSHDB"])?;
    assert_eq!(sizes(&cluster)?, [4, 0, 4]);
    redis::<()>(&cluster, 0, &["FLUSHALL"])?;
    assert_eq!((sizes(&cluster)?, call().ok()), (vec![0, 0, 0], Some(42)));
    fill()?;
    cluster.run(&["del", "--all"])?;
    assert_eq!(sizes(&cluster)?, [0, 0, 0]);
    assert!(redis::<Vec<redis::Value>>(&cluster, 0, &["FUNCTION", "LIST"])?.is_empty());
    cluster.finish()
}
