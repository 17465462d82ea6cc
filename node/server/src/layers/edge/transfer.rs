//! `thermocline.v1.Transfer` of an edge. It forwards both calls.

use thermocline_edge::{Connection, Invalidation, Traffic};
use thermocline_proto::v1;
use thermocline_proto::v1::transfer_server::Transfer;
use tonic::{Request, Response, Status};

use super::EdgeService;
use super::forward::{Messages, admit, unroute};
use crate::metrics::Rpc;

#[tonic::async_trait]
impl Transfer for EdgeService {
    type ExportStream = Messages<v1::ExportResponse>;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Result<Response<Self::ExportStream>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let timer = self.metrics.start(Rpc::Scan);
        let send = |to: Connection, request| async move { to.transfer().export(request).await };
        let opened = self.relay(Traffic::Scans, message, deadline, send).await;
        timer.finish(opened.as_ref().err().map(Status::code));
        opened.map(Response::new)
    }

    async fn import(&self, request: Request<v1::ImportRequest>) -> Result<Response<v1::ImportResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let written = Invalidation::Keys(message.records.iter().map(|record| record.key.clone()).collect());
        let send = |to: Connection, request| async move { to.transfer().import(request).await };
        self.forward_write(Rpc::Write, written, message, deadline, send).await
    }
}
