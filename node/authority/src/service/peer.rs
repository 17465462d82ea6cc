//! The service for the other validators.

use prost::Message;
use thermocline_authority_client::signing::{Purpose, sha256};
use thermocline_proto::authority::v1::validator_peer_server::ValidatorPeer;
use thermocline_proto::authority::v1::{
    BlockRequest, Challenge, EncodedBlock, Frame, HeightRequest, PageRequest, Signed,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Reply, Service};
use crate::{attestation, decoding};

#[tonic::async_trait]
impl ValidatorPeer for Service {
    type DeliverStream = ReceiverStream<Result<Challenge, Status>>;

    async fn deliver(&self, request: Request<Streaming<Frame>>) -> Reply<Self::DeliverStream> {
        let network = self.validator.network.lock().upgrade();
        let network = network.ok_or_else(|| Status::unavailable("it does not take part in consensus"))?;
        Ok(Response::new(network.accept(request.into_inner())))
    }

    async fn get_block(&self, request: Request<BlockRequest>) -> Reply<EncodedBlock> {
        let digest = decoding::hash(&request.get_ref().digest)?;
        let block = self.work(move |service| Ok(service.validator.blocks.get(&digest)?)).await?;
        let block = block.ok_or_else(|| Status::not_found("it does not have the block"))?;
        Ok(Response::new(EncodedBlock { block: block.encoded.clone() }))
    }

    async fn attest(&self, request: Request<HeightRequest>) -> Reply<Signed> {
        let attestation = attestation::own(&self.validator, request.get_ref().height);
        self.sign(Purpose::Attestation, self.validator.options.cell.as_bytes(), attestation.encode_to_vec())
    }

    async fn get_head(&self, request: Request<HeightRequest>) -> Reply<Signed> {
        self.require_records()?;
        let head = self.validator.state.head_at(request.get_ref().height);
        let head = head.ok_or_else(|| Status::not_found("the height is not recent"))?;
        self.sign(Purpose::Head, &request.get_ref().encode_to_vec(), head.encode())
    }

    async fn get_page(&self, request: Request<PageRequest>) -> Reply<Signed> {
        self.require_records()?;
        let request = request.into_inner();
        if self.head()?.height < request.through {
            return Err(Status::unavailable("it has not reached the height"));
        }
        self.work(move |service| {
            let page =
                service.validator.state.view(request.through).page(&request.cursor, request.after)?.encode_to_vec();
            if !service.validator.state.has_all_rows_of(request.through) {
                return Err(Status::aborted("it has pruned rows since that height"));
            }
            let payload = if request.digest_only { sha256(&page).to_vec() } else { page };
            service.sign(Purpose::Page, &request.encode_to_vec(), payload)
        })
        .await
    }
}
