//! `thermocline.v1.Scrub`.

use thermocline_proto::v1;
use thermocline_proto::v1::scrub_server::Scrub;
use thermocline_shard::Role;
use tonic::{Request, Response, Status};

use super::passes::Progress;
use super::{Scrubber, damage_of, lost_by};

const DEFAULT_BYTES_PER_SECOND: u64 = 64 << 20;
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;

#[tonic::async_trait]
impl Scrub for Scrubber {
    async fn start_scrub(&self, request: Request<v1::StartScrubRequest>) -> Result<Response<v1::ScrubStatus>, Status> {
        let bytes_per_second = match request.into_inner().bytes_per_second {
            0 => DEFAULT_BYTES_PER_SECOND,
            rate @ ..MIN_BYTES_PER_SECOND => {
                return Err(Status::invalid_argument(format!(
                    "the rate is {rate} bytes per second; it must be at least {MIN_BYTES_PER_SECOND}"
                )));
            }
            rate => rate,
        };
        // Before the pass starts, so that its findings come after those of the response.
        let mut status = self.status();
        self.requests.send_modify(|request| {
            (request.number, request.bytes_per_second) = (request.number + 1, bytes_per_second);
            status.last_request = request.number;
        });
        Ok(Response::new(status))
    }

    async fn get_scrub_status(
        &self,
        _: Request<v1::GetScrubStatusRequest>,
    ) -> Result<Response<v1::ScrubStatus>, Status> {
        Ok(Response::new(self.status()))
    }
}

impl Scrubber {
    fn status(&self) -> v1::ScrubStatus {
        // First, so that the rest has all that a completed pass has found.
        let Progress { completed_request, verified_files, verified_bytes, total_bytes } = *self.progress.lock();
        let (replicas, findings) = (self.replicas(), self.findings.lock());
        v1::ScrubStatus {
            last_request: self.requests.borrow().number,
            completed_request,
            verified_files,
            verified_bytes,
            total_bytes,
            last_finding: findings.count(),
            files: findings.all(),
            replicas,
        }
    }

    fn replicas(&self) -> Vec<v1::ReplicaScrub> {
        let (all_lost, mut replicas) = (self.engine().lost_ranges(), Vec::new());
        for resident in self.cluster.host.all().iter().filter(|resident| resident.replica().role() == Role::Data) {
            let lost = lost_by(resident, &all_lost);
            let reason = damage_of(resident, &lost);
            let condition = match reason {
                None => v1::ReplicaCondition::Intact,
                Some(_) if self.cluster.is_repairable(resident) => v1::ReplicaCondition::Rebuilding,
                Some(_) => v1::ReplicaCondition::Damaged,
            };
            let (shard, reason) = (resident.shard().0, reason.unwrap_or_default());
            replicas.push(v1::ReplicaScrub { shard, condition: condition.into(), reason, lost });
        }
        replicas.sort_by_key(|replica| replica.shard);
        replicas
    }
}
