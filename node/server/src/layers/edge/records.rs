//! `thermocline.v1.Records` of an edge.

use thermocline_edge::{Connection, Invalidation};
use thermocline_proto::v1;
use thermocline_proto::v1::records_server::Records;
use tonic::{Request, Response, Status};

use super::EdgeService;
use super::forward::{admit, check_key, unroute, written_by};
use crate::metrics::Rpc;
use crate::service::consistency;

#[tonic::async_trait]
impl Records for EdgeService {
    async fn inspect(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::InspectResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        consistency::of(message.read)?;
        check_key("key", &message.key)?;
        self.serve_read(Rpc::Get, deadline, Box::pin(self.edge.inspect(message, deadline))).await
    }

    async fn write_expiring(
        &self,
        request: Request<v1::WriteExpiringRequest>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        let write = message.write.get_or_insert_default();
        unroute(&mut write.header);
        let send = |to: Connection, request| async move { to.records().write_expiring(request).await };
        self.forward_write(Rpc::Write, written_by(write), message, deadline, send).await
    }

    async fn set_expiry(&self, request: Request<v1::SetExpiryRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let send = |to: Connection, request| async move { to.records().set_expiry(request).await };
        self.forward_write(Rpc::Write, Invalidation::Keys(vec![message.key.clone()]), message, deadline, send).await
    }

    async fn delete_range(
        &self,
        request: Request<v1::DeleteRangeRequest>,
    ) -> Result<Response<v1::DeleteRangeResponse>, Status> {
        let (message, deadline) = admit(request)?;
        let written = Invalidation::Range(message.start.clone(), message.end.clone());
        let send = |to: Connection, request| async move { to.records().delete_range(request).await };
        self.forward_write(Rpc::Delete, written, message, deadline, send).await
    }
}
