//! `thermocline.replica.v1.Features`: both ends of the call that asks a node for its features.

use std::time::Duration;

use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::features_client::FeaturesClient;
use thermocline_proto::replica::v1::features_server::Features;
use thermocline_shard::NodeId;
use tonic::{Code, Request, Response, Status};

use super::{Lane, Lines};
use crate::membership::{FeatureNames, supported};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the features of this build to other nodes.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct FeaturesService;

#[tonic::async_trait]
impl Features for FeaturesService {
    async fn supported(&self, _: Request<wire::SupportedRequest>) -> Result<Response<wire::FeatureList>, Status> {
        Ok(Response::new(wire::FeatureList { names: supported().into_iter().collect() }))
    }
}

/// Asks a node for its features. A build from before negotiation has none.
pub(crate) async fn supported_by(lines: &Lines, node: NodeId) -> Result<FeatureNames, Status> {
    let channel = lines.peer_channel(node, Lane::Control).map_err(|error| Status::unavailable(error.to_string()))?;
    let mut client = FeaturesClient::new(channel);
    match tokio::time::timeout(TIMEOUT, client.supported(wire::SupportedRequest {})).await {
        Ok(Ok(response)) => Ok(response.into_inner().names.into_iter().collect()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => Ok(FeatureNames::new()),
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded(format!("{node} did not report its features within {TIMEOUT:?}"))),
    }
}
