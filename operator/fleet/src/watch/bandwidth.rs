//! Fetches the bandwidths that a node has measured. They change only when a snapshot transfer ends, so they are not polled.

use std::time::Duration;

use thermocline_proto::v1;
use thermocline_proto::v1::statistics_client::StatisticsClient;
use thermocline_security::Dialer;
use tokio::sync::{Notify, Semaphore};
use tonic::{Code, Status};

use super::{CALL, Voices, channel};

/// The minimum time between two requests to one node.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// Each request has a connection of its own. This bounds their memory when the controller starts with thousands of nodes.
static REQUESTS: Semaphore = Semaphore::const_new(8);

/// Changes when a node may have finished a transfer: a job has ended, or a replica has left and taken its jobs with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TransferMark {
    last_job_ended_at_ms: u64,
    replicas: usize,
}

impl TransferMark {
    pub(super) fn of(status: &v1::NodeStatus) -> Self {
        let ended = status.shards.iter().flat_map(|shard| &shard.ended).map(|job| job.ended_at_ms);
        Self { last_job_ended_at_ms: ended.max().unwrap_or_default(), replicas: status.shards.len() }
    }
}

/// Refreshes a node's bandwidths whenever `outdated` is notified. Returns if the node's version reports none.
pub(super) async fn refresh(dialer: &Dialer, name: &str, uri: &str, voices: &Voices, outdated: &Notify) {
    loop {
        outdated.notified().await;
        match Box::pin(fetch(dialer, uri)).await {
            Ok(bandwidths) => {
                if let Some(voice) = voices.lock().get_mut(name) {
                    voice.bandwidths = bandwidths;
                }
            }
            Err(status) if status.code() == Code::Unimplemented => return,
            Err(status) => {
                tracing::debug!(node = name, %status, "cannot fetch the node's measured bandwidth");
                outdated.notify_one();
            }
        }
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

async fn fetch(dialer: &Dialer, uri: &str) -> Result<Vec<v1::PeerBandwidth>, Status> {
    let _permit = REQUESTS.acquire().await;
    let mut client = StatisticsClient::new(channel(dialer, uri).map_err(|error| Status::from_error(error.into()))?);
    let response = tokio::time::timeout(CALL, client.get_statistics(v1::GetStatisticsRequest {})).await;
    let response = response.map_err(|_elapsed| Status::deadline_exceeded(format!("no response within {CALL:?}")))??;
    Ok(response.into_inner().bandwidths)
}
