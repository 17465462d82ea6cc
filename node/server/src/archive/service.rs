//! `thermocline.v1.Archive`.

use thermocline_proto::v1::archive_server::Archive;
use thermocline_proto::v1::{self, ArchiveMode};
use thermocline_shard::feed::Span;
use tonic::{Request, Response, Status};

use super::Archiver;

#[tonic::async_trait]
impl Archive for Archiver {
    async fn set_archive_policy(
        &self,
        request: Request<v1::ArchivePolicy>,
    ) -> Result<Response<v1::ArchiveStatus>, Status> {
        let policy = request.into_inner();
        let mode = ArchiveMode::try_from(policy.mode)
            .map_err(|_| Status::invalid_argument(format!("mode {} is unknown", policy.mode)))?;
        if mode == ArchiveMode::Archive && policy.cold_after_seconds == 0 {
            return Err(Status::invalid_argument("cold_after_seconds must be at least 1"));
        }
        if self.policy.send_if_modified(|current| std::mem::replace(current, policy) != policy) {
            self.led_shards().iter().for_each(|shard| shard.progress.lock().stubs = None);
        }
        Ok(Response::new(self.status()))
    }

    async fn get_archive_status(
        &self,
        _: Request<v1::GetArchiveStatusRequest>,
    ) -> Result<Response<v1::ArchiveStatus>, Status> {
        Ok(Response::new(self.status()))
    }

    async fn archive_range(
        &self,
        request: Request<v1::ArchiveRangeRequest>,
    ) -> Result<Response<v1::ArchiveRangeResponse>, Status> {
        let span = Span::new(&request.get_ref().start, &request.get_ref().end)
            .ok_or_else(|| Status::invalid_argument("the range is empty, or starts at a reserved key"))?;
        let archive = async {
            let mut records = 0;
            for shard in self.led_shards() {
                let Some(part) = shard.span.intersection(&span) else { continue };
                records += self.archive(&shard, part, |_| true).await?;
            }
            Ok(Response::new(v1::ArchiveRangeResponse { records }))
        };
        let mut policies = self.policy.subscribe();
        tokio::select! {
            biased;
            _ = policies.wait_for(|policy| policy.mode() == ArchiveMode::Recall) => {
                Err(Status::failed_precondition("the archive's values are being recalled"))
            }
            response = archive => response,
        }
    }
}

impl Archiver {
    fn status(&self) -> v1::ArchiveStatus {
        let shards = self.led_shards().into_iter().map(|shard| {
            let progress = shard.progress.lock().clone();
            v1::ShardArchiveStatus {
                shard: shard.id.0,
                lag_ms: u64::try_from(progress.lag().as_micros().div_ceil(1000)).unwrap_or(u64::MAX),
                stubs: progress.stubs,
                error: progress.error.unwrap_or_default(),
            }
        });
        v1::ArchiveStatus { shards: shards.collect(), policy: Some(*self.policy.borrow()) }
    }
}
