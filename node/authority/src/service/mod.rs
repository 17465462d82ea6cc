//! The gRPC services of a validator.

mod admin;
mod client;
mod peer;

use std::sync::Arc;

use bytes::Bytes;
use thermocline_authority_client::MAX_MESSAGE_BYTES;
use thermocline_authority_client::signing::Purpose;
use thermocline_proto::authority::v1::Signed;
use thermocline_proto::authority::v1::authority_restore_server::AuthorityRestoreServer;
use thermocline_proto::authority::v1::authority_server::AuthorityServer;
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::validator_admin_server::ValidatorAdminServer;
use thermocline_proto::authority::v1::validator_peer_server::ValidatorPeerServer;
use tokio::sync::Semaphore;
use tonic::service::Routes;
use tonic::{Extensions, Response, Status};

use crate::Validator;
use crate::state::Head;

const MAX_MEMBERSHIP_BYTES: usize = 16 << 10;
/// For the requests that are being checked or answered.
const MAX_THREADS: usize = 8;
/// For the requests in progress, including those in the mempool. Users' reads cannot take the share of writes.
const MAX_WRITE_BYTES: usize = 40 << 20;
const MAX_READ_BYTES: usize = 16 << 20;

type Reply<T> = Result<Response<T>, Status>;

/// Decides whether the caller of a request, identified by its extensions, may run a query.
pub type Authorize = fn(&Extensions, &Kind) -> Result<(), Status>;

/// The services of a validator. The server must restrict `Enroll` and `Submit` to Active nodes, `SetMembership` to the operator, and the peer
/// service to validators. `Restore` is for admins.
#[derive(Clone)]
pub struct Service {
    validator: Arc<Validator>,
    authorize: Authorize,
    threads: Arc<Semaphore>,
    write_bytes: Arc<Semaphore>,
    read_bytes: Arc<Semaphore>,
}

impl Service {
    /// Serves a validator.
    #[must_use]
    pub fn new(validator: Arc<Validator>, authorize: Authorize) -> Self {
        let [threads, write_bytes, read_bytes] =
            [MAX_THREADS, MAX_WRITE_BYTES, MAX_READ_BYTES].map(|limit| Arc::new(Semaphore::new(limit)));
        Self { validator, authorize, threads, write_bytes, read_bytes }
    }

    /// The service of the client port.
    #[must_use]
    pub fn client_service(&self) -> AuthorityServer<Self> {
        AuthorityServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// The service of the client port that loads a backup.
    #[must_use]
    pub fn restore_service(&self) -> AuthorityRestoreServer<Self> {
        AuthorityRestoreServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Adds the services for the operator and the other validators.
    #[must_use]
    pub fn admin_routes(&self, routes: Routes) -> Routes {
        routes
            .add_service(ValidatorAdminServer::new(self.clone()).max_decoding_message_size(MAX_MEMBERSHIP_BYTES))
            .add_service(ValidatorPeerServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    fn head(&self) -> Result<Arc<Head>, Status> {
        self.validator
            .state
            .head()
            .ok_or_else(|| Status::unavailable("it has not joined its cell, or is rebuilding its state"))
    }

    fn require_records(&self) -> Result<(), Status> {
        if self.validator.options.witness { Err(Status::failed_precondition("it is the witness")) } else { Ok(()) }
    }

    fn sign(&self, purpose: Purpose, context: &[u8], payload: impl Into<Bytes>) -> Reply<Signed> {
        Ok(Response::new(self.validator.identity.signer.sign(purpose, context, payload)))
    }

    /// Runs the blocking part of a request, once it has a permit.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let (service, permit) = (self.clone(), Arc::clone(&self.threads).acquire_owned().await);
        let permitted = move |_: &Validator| {
            let _permit = permit;
            Ok(work(&service))
        };
        self.validator.blocking(permitted).await?
    }
}
