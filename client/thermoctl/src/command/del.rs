//! `del`: deletes records, one by one or as a range.

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use thermocline_client::{Batch, Client, DisplayKey, Record};
use thermocline_proto::v1::{self, backups_client::BackupsClient, restores_client::RestoresClient};
use tonic::Status;

use super::{Ended, key_range, put::told};
use crate::{
    CommandError, ExitCode,
    args::{DelArguments, added::DelOptions},
    context::{Context, Node, typed_bytes, typed_durability},
    output::record_view,
};

#[derive(Debug, Serialize)]
struct RangeDeleted {
    shards: u32,
}

pub(super) async fn range(context: &Context, options: &DelOptions, base64: bool) -> Ended {
    // An unset shell variable must not widen the range.
    let bounds = [("prefix", &options.range.prefix), ("start", &options.range.start), ("end", &options.range.end)];
    if let Some((name, _)) = bounds.iter().find(|(_, bound)| bound.as_deref() == Some("")) {
        return Err(CommandError::Usage(format!(
            "--{name} is empty; omit a bound to leave it open, or pass --all to delete every record"
        )));
    }
    if let Some(prefix) = options.range.prefix.as_ref().filter(|_| options.all_databases) {
        return Box::pin(in_all_databases(context, prefix)).await;
    }
    let range = key_range::selected(&options.range, base64)?;
    let shards = context.connect().await?.delete_range(&range).await?;
    let text = |_: &_| format!("deleted the range in {shards} {}", if shards == 1 { "shard" } else { "shards" });
    let printed = context.printer.print(&RangeDeleted { shards }, text);
    printed.map_err(|error| error.having_done("the range was deleted".to_owned()))?;
    Ok(ExitCode::Success)
}

async fn in_all_databases(context: &Context, prefix: &str) -> Ended {
    let mut failure = CommandError::Usage("the cluster has no node".to_owned());
    for node in context.nodes().await?.all {
        if let Err(error) = node.status().await {
            failure = error;
            continue;
        }
        // Only once: a delayed first attempt could delete later writes.
        delete_names(&node, prefix).await?;
        let text = format!("deleted the keys with the prefix {prefix:?} in every database");
        let printed = context.printer.print(&json!({"prefix": prefix}), |_| text);
        printed.map_err(|error| error.having_done("the keys were deleted".to_owned()))?;
        return Ok(ExitCode::Success);
    }
    Err(failure)
}

async fn delete_names(node: &Node, prefix: &str) -> Result<v1::DeleteKeysResponse, CommandError> {
    let delete = async {
        let described = BackupsClient::new(node.channel()?).describe_cluster(v1::DescribeClusterRequest {}).await?;
        let v1::ClusterDescription { cluster_id, unfinished, .. } = described.into_inner();
        if unfinished.is_none() {
            return Err(Status::failed_precondition("--all-databases needs newer nodes; finish the upgrade first"));
        }
        let header = Some(v1::BackupHeader { cluster_id, forwarded: false });
        let request = v1::DeleteKeysRequest { header, prefix: prefix.to_owned(), ..v1::DeleteKeysRequest::default() };
        RestoresClient::new(node.channel()?).delete_keys(request).await
    };
    node.call("delete", |_| delete).await
}

pub(super) async fn run(context: &Context, arguments: &DelArguments) -> Ended {
    if arguments.if_version.is_some() && arguments.keys.len() > 1 {
        return Err(CommandError::Usage("--if-version requires a single key".to_owned()));
    }
    let keys =
        arguments.keys.iter().map(|key| typed_bytes(key, arguments.base64, "key")).collect::<Result<Vec<_>, _>>()?;
    let client = context.connect().await?.with_durability(typed_durability(arguments.durability));
    let (mut deleted, mut failures) = (Vec::new(), Vec::new());
    for key in keys {
        match delete(&client, &key, arguments.if_version).await {
            Ok(version) => deleted.push(Record { key: key.into(), value: Bytes::new(), version }),
            Err(error) => {
                failures.push(error);
                break;
            }
        }
    }
    let done: Vec<_> = deleted.iter().map(|record| format!("{} was deleted", DisplayKey(&record.key))).collect();
    if !deleted.is_empty() {
        let views: Vec<_> = deleted.iter().map(|record| record_view(record, false, true)).collect();
        let text = |_: &Vec<_>| deleted.iter().map(|record| format!("version {}\n", record.version)).collect();
        // A reader that has seen enough is no failure.
        let told = context.printer.print(&views, text);
        failures.extend(told.err().filter(|error| error.exit_code() != ExitCode::Success));
    }
    CommandError::unless_all(&done, failures)?;
    Ok(ExitCode::Success)
}

async fn delete(client: &Client, key: &[u8], if_version: Option<u64>) -> Result<u64, CommandError> {
    let Some(version) = if_version else {
        return Ok(client.delete(key.to_vec()).await?);
    };
    let batch = Batch::new().delete(key.to_vec()).when_version(key.to_vec(), version);
    client.write(batch).await.map_err(|error| told(error, key, Some(version)))
}
