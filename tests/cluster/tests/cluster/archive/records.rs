//! Collections and long keys in the archive.

use anyhow::Result;
use redis::Commands;
use thermocline_client::KeyRange;
use thermocline_harness::Cluster;

use super::{all_is_shipped, spec};

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_marked_in_the_history_and_their_range_deletes_are_shipped() -> Result<()> {
    let cluster = Cluster::start(spec().redis())?;
    let mut redis = cluster.connect("main-0")?;
    let client = cluster.client().await?;
    all_is_shipped(&cluster).await?;

    let fields: Vec<_> = (0..200).map(|field| (field, field)).collect();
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
