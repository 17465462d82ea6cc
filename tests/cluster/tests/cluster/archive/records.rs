//! Collections and long keys in the archive.

use anyhow::Result;
use redis::Commands;
use thermocline_client::KeyRange;
use thermocline_harness::{Cluster, Valkey};

use super::{all_is_shipped, archive_range, spec, values};

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_marked_in_the_history_and_their_range_deletes_are_shipped() -> Result<()> {
    let cluster = Cluster::start(spec().redis())?;
    let mut redis = cluster.connect("main-0")?;
    let client = cluster.client().await?;
    all_is_shipped(&cluster).await?;

    let fields: Vec<_> = (0..600).map(|field| (field, field)).collect();
    let () = redis.hset_multiple("hash", &fields)?;
    all_is_shipped(&cluster).await?;
    for command in ["get", "history"] {
        let output = cluster.thermoctl(&["authority", command, "hash"]).output()?;
        assert!(String::from_utf8(output.stderr)?.contains("is a Redis collection"), "{command}");
        assert!(String::from_utf8(output.stdout)?.contains("\"collection\": true"), "{command}");
    }

    let long = "k".repeat(4082);
    let () = redis.hset(&long, "field", "value")?;
    client.put("l", "deleted").await?;
    client.delete_range(&KeyRange::new(format!("{long}\0"), "m")?).await?;
    client.put("later", "shipped").await?;
    all_is_shipped(&cluster).await?;
    assert_eq!(cluster.run(&["authority", "get", "later"])?["value"], "shipped");
    assert_eq!(cluster.run(&["authority", "history", "l"])?["versions"][0]["change"], "delete");
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_rdb_export_has_the_archived_values() -> Result<()> {
    let cluster = Cluster::start(spec().redis())?;
    let (mut redis, value, long) = (cluster.connect("main-0")?, "v".repeat(5000), "k".repeat(5000));
    all_is_shipped(&cluster).await?;
    let () = redis.mset(&[("key", &value), (long.as_str(), &value)])?;
    all_is_shipped(&cluster).await?;
    archive_range(&cluster, "a", "z").await?;
    assert!(values(&cluster, "archived")? > 0);

    let file = cluster.directory().join("archived.rdb");
    for option in ["--consistent", "--overwrite"] {
        cluster.run(&["export", &file.display().to_string(), option])?;
        let valkey = Valkey::load(&file)?;
        let mut loaded = redis::Client::open(format!("redis://{}", valkey.address))?.get_connection()?;
        let found: Vec<String> = loaded.mget(&["key", long.as_str()])?;
        assert!(found == [value.as_str(); 2], "{option}");
    }
    cluster.finish()
}
