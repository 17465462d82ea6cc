//! The service for clients. The witness gives no answers, but takes requests so that it can propose them when it leads.

use std::time::Duration;

use prost::Message;
use thermocline_authority_client::signing::{Purpose, sha256};
use thermocline_authority_client::validation::{MAX_CHANGES, MAX_VERSIONS, check_query, check_write_size, require};
use thermocline_proto::authority::v1::authority_restore_server::AuthorityRestore;
use thermocline_proto::authority::v1::authority_server::Authority;
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{
    Answer, EnrollRequest, GetStatusRequest, Query, ReadRequest, RestoreRequest, Signed, ValidatorStatus, Write,
    WriteBody,
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{Reply, Service};
use crate::block::{self, RequestId};
use crate::mempool::Outcome;
use crate::{decoding, state};

const ORDER_TIMEOUT: Duration = Duration::from_secs(60);
/// The tag of `Query.fetch`.
const FETCH: u32 = 4;
/// The tags of `WriteBody.shipment` and `WriteBody.restore`.
const CONTENTS: [u32; 2] = [2, 3];

#[tonic::async_trait]
impl Authority for Service {
    async fn describe(&self, _: Request<GetStatusRequest>) -> Reply<ValidatorStatus> {
        Ok(Response::new(self.validator.status()))
    }

    async fn enroll(&self, request: Request<EnrollRequest>) -> Reply<Signed> {
        let key = request.into_inner().public_key;
        require(key.len() == 32, "a public key has 32 bytes")?;
        self.sign(Purpose::Grant, self.validator.options.cell.as_bytes(), key)
    }

    async fn submit(&self, request: Request<Write>) -> Reply<Signed> {
        self.require_room()?;
        let write = request.into_inner();
        let _memory = reserve(&self.write_bytes, write.encoded_len())?;
        let check = |service: &Self| {
            let (id, head) = (block::write_id(&write)?, service.head()?);
            let membership = &head.epoch.membership;
            block::check_grants(&write, membership).map_err(|invalid| Status::failed_precondition(invalid.0))?;
            block::check_body(&write, membership)?;
            Ok((id, write, membership.epoch))
        };
        let (id, write, epoch) = self.work(check).await?;
        let Outcome { applied, .. } = self.order(RequestId::Write(id), Some(write), epoch).await?;
        self.require_records()?;
        self.sign(Purpose::Receipt, &id, Answer { applied, ..Answer::default() }.encode_to_vec())
    }

    async fn read(&self, request: Request<ReadRequest>) -> Reply<Signed> {
        let (_, extensions, ReadRequest { query: encoded }) = request.into_parts();
        let Query { nonce, ordered, kind } = decoding::bounded(&encoded, &[FETCH], 2 * MAX_VERSIONS)?;
        let query = kind.ok_or_else(|| Status::invalid_argument("the query is empty"))?;
        (self.authorize)(&extensions, &query)?;
        check_query(&query)?;
        require(nonce.len() <= 64, "a nonce has at most 64 bytes")?;
        let _memory = reserve(&self.read_bytes, encoded.len())?;
        let mut head = self.head()?;
        if matches!(query, Kind::Export(_)) {
            *self.validator.last_exported.lock() = Some(Instant::now());
        }
        if ordered {
            let outcome = self.order(RequestId::Read(sha256(&encoded)), None, head.epoch.number()).await?;
            // A later head is as linearizable, but less likely to match another validator's answer.
            head = self.validator.state.head_at(outcome.height).map_or_else(|| self.head(), Ok)?;
        }
        self.require_records()?;
        if head.data.is_restoring() {
            return Err(Status::unavailable("the cell's restore has not finished"));
        }
        if state::height_of(&query, &head) > head.height {
            let reason = format!("the cell has only reached height {}", head.height);
            return Err(if ordered { Status::invalid_argument(reason) } else { Status::unavailable(reason) });
        }
        self.work(move |service| {
            let answer = service.validator.state.answer(&head, &query)?;
            if service.head()?.data.pruning.oldest_height != head.data.pruning.oldest_height {
                return Err(Status::unavailable("its history was pruned during the read"));
            }
            service.sign(Purpose::Answer, &encoded, answer.encode_to_vec())
        })
        .await
    }
}

#[tonic::async_trait]
impl AuthorityRestore for Service {
    async fn restore(&self, request: Request<RestoreRequest>) -> Reply<Signed> {
        self.require_room()?;
        let (body, epoch) = (request.into_inner().body, self.head()?.epoch.number());
        if !self.validator.evidence.borrow().is_upgraded() {
            return Err(Status::unavailable("a restore needs all four validators, in a version that supports it"));
        }
        check_write_size(&body)?;
        let _memory = reserve(&self.write_bytes, body.len())?;
        let check = move |_: &Self| {
            let WriteBody { shipment, restore, .. } = decoding::bounded(&body, &CONTENTS, MAX_CHANGES)?;
            require(shipment.is_none(), "a restore has no shipment")?;
            state::check_page(&restore.unwrap_or_default())?;
            Ok((sha256(&body), block::unsigned(body)))
        };
        let (id, write) = self.work(check).await?;
        let Outcome { applied, height } = self.order(RequestId::Write(id), Some(write), epoch).await?;
        self.require_records()?;
        let head = self.validator.state.head_at(height).map_or_else(|| self.head(), Ok)?;
        let next_page = head.data.restored.as_ref().map_or(0, |restored| restored.pages);
        self.sign(Purpose::Receipt, &id, Answer { applied, next_page, ..Answer::default() }.encode_to_vec())
    }
}

impl Service {
    /// A finalized block has to be applied, so room is checked before a write is proposed. Any validator can propose one, so those
    /// with room, and the witness, refuse too once two others are full.
    fn require_room(&self) -> Result<(), Status> {
        if self.validator.state.has_room() && !self.validator.evidence.borrow().cell_is_full {
            return Ok(());
        }
        Err(Status::resource_exhausted("the Authority pool is full; raise the sizes of its tiers"))
    }

    async fn order(&self, id: RequestId, write: Option<Write>, epoch: u64) -> Result<Outcome, Status> {
        let outcome = self.validator.mempool.lock().add(id, write, epoch);
        let outcome = outcome.ok_or_else(|| Status::resource_exhausted("its mempool is full"))?;
        self.validator.proposable.notify_waiters();
        tokio::select! {
            outcome = outcome => outcome.map_err(|_| Status::unavailable("its epoch or its state was replaced")),
            () = self.validator.stopped.cancelled() => Err(Status::unavailable("it is shutting down")),
            () = tokio::time::sleep(ORDER_TIMEOUT) => Err(Status::unavailable("the cell has halted")),
        }
    }
}

fn reserve(memory: &Semaphore, bytes: usize) -> Result<SemaphorePermit<'_>, Status> {
    let permit = memory.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
    permit.map_err(|_| Status::resource_exhausted("it has too many requests in progress"))
}
