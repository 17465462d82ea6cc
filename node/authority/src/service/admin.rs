//! The service for the operator.

use thermocline_authority_client::validation::check_membership;
use thermocline_proto::authority::v1::validator_admin_server::ValidatorAdmin;
use thermocline_proto::authority::v1::{GetStatusRequest, Membership, ValidatorStatus};
use tonic::{Request, Response, Status};

use super::{Reply, Service};
use crate::consensus::public_keys;

#[tonic::async_trait]
impl ValidatorAdmin for Service {
    async fn get_status(&self, _: Request<GetStatusRequest>) -> Reply<ValidatorStatus> {
        Ok(Response::new(self.validator.status()))
    }

    async fn set_membership(&self, request: Request<Membership>) -> Reply<ValidatorStatus> {
        let membership = request.into_inner();
        check_membership(&membership)?;
        public_keys(&membership)?;
        self.validator.declare(membership).map_err(|invalid| Status::failed_precondition(invalid.0))?;
        Ok(Response::new(self.validator.status()))
    }
}
