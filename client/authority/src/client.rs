//! The requests of the client, and their retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{self as wire, Answer, Membership, Signed, ValidatorStatus};
use thermocline_security::Dialer;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::cell::{Cell, Stub, nonce, same_payload};
use crate::signing::{Purpose, Signer, random, sha256};
use crate::validation::{check_membership, check_query, check_shipment, check_write_size};
use crate::{Change, ChangeKind, Error, Gap, KeyVersion, Position, Shipment};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than a view with a faulty leader. It doubles with each attempt, as the pause does.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
const RETRIES: u32 = 4;
const MAX_STATUS_BYTES: usize = 64 << 10;

/// The result of [`Client::ship`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shipped {
    /// The shipment is final, and two data validators have applied it.
    Applied,
    /// The range was not at `after`, possibly because an earlier attempt applied. Read the positions again.
    Conflict,
}

/// The result of [`Client::history_with_gaps`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct History {
    /// Puts and deletes, newest first.
    pub changes: Vec<Change>,
    /// Where resyncs may have skipped versions of the key, newest first.
    pub gaps: Vec<Gap>,
}

/// A client of one cell. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Duration,
}

#[derive(Debug)]
struct Shared {
    id: String,
    cell: Cell,
    /// Signs writes. It lives as long as the client.
    signer: Signer,
    membership: Mutex<Option<Arc<Membership>>>,
    grants: Mutex<Option<[Signed; 2]>>,
}

impl Client {
    /// A client that connects on first use to the client ports of the four validators. An empty `cell` accepts any cell's id.
    ///
    /// # Errors
    /// Unless there are four distinct `host:port` addresses.
    pub fn new(cell: &str, validators: &[String], dialer: &Dialer) -> Result<Self, Error> {
        let shared = Shared {
            id: cell.to_owned(),
            cell: Cell::new(validators, dialer)?,
            signer: Signer::from_seed(&random()?)?,
            membership: Mutex::default(),
            grants: Mutex::default(),
        };
        Ok(Self { shared: Arc::new(shared), timeout: DEFAULT_TIMEOUT })
    }

    /// Limits each request, with its retries. Default: 10 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Each validator's address and its own, unconfirmed status.
    pub async fn statuses(&self) -> Vec<(String, Result<ValidatorStatus, Status>)> {
        let calls = self.shared.cell.stubs().into_iter().map(|(address, stub)| async move {
            let response = timeout(self.timeout, describe(stub)).await;
            (address, response.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out"))))
        });
        futures::future::join_all(calls).await
    }

    /// Applies a shipment at most once. Its `after` should be a position that the range has already reached.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ship(&self, shipment: Shipment) -> Result<Shipped, Error> {
        check_shipment(&shipment)?;
        let body = Bytes::from(wire::WriteBody { nonce: nonce()?, shipment: Some(shipment) }.encode_to_vec());
        check_write_size(&body)?;
        let answer = self.retry(|deadline, _| self.submit(&body, deadline)).await?;
        Ok(if answer.applied { Shipped::Applied } else { Shipped::Conflict })
    }

    /// The positions that cover a range, in key order. Linearizable.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn positions(&self, start: Bytes, end: Bytes) -> Result<Vec<Position>, Error> {
        Ok(self.read_ordered(Kind::Positions(wire::PositionsQuery { start, end })).await?.positions)
    }

    /// The values of exact versions, regardless of later deletes and of expiry. The result ends early after 4 MiB.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn fetch(&self, versions: Vec<KeyVersion>) -> Result<Vec<Option<Bytes>>, Error> {
        let query = &Kind::Fetch(wire::FetchQuery { versions });
        check_query(query)?;
        let attempt = |deadline: Instant, is_retry: bool| async move {
            // A version never changes, so only its absence can be stale.
            match self.read(query, false, deadline).await {
                Ok(answer) if answer.values.iter().all(|fetched| fetched.value.is_some()) => Ok(answer),
                Err(error) if !is_retry || Instant::now() >= deadline => Err(error),
                _ => self.read(query, true, deadline).await,
            }
        };
        Ok(self.retry(attempt).await?.values.into_iter().map(|fetched| fetched.value).collect())
    }

    /// The record that a key had at a version, or has now. It may have expired. Linearizable.
    ///
    /// # Errors
    /// [`Error::Gap`] if the cell may have missed that record. See also [`Error`].
    pub async fn get(&self, key: Bytes, version: Option<u64>) -> Result<Option<Change>, Error> {
        let version = version.unwrap_or(u64::MAX);
        let History { mut changes, gaps } = self.history_with_gaps(key, version, 1).await?;
        if let Some(&Gap { after, before }) = gaps.iter().find(|gap| gap.after < version && version < gap.before) {
            return Err(Error::Gap { after, before });
        }
        Ok(changes.pop().filter(|change| change.kind() == ChangeKind::Put))
    }

    /// A key's puts and deletes up to `max_version`, newest first. The result ends early after 4 MiB. Linearizable.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn history(&self, key: Bytes, max_version: u64, limit: u32) -> Result<Vec<Change>, Error> {
        Ok(self.history_with_gaps(key, max_version, limit).await?.changes)
    }

    /// As [`history`](Self::history), with the gaps from `max_version` down to the last change.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn history_with_gaps(&self, key: Bytes, max_version: u64, limit: u32) -> Result<History, Error> {
        let answer = self.read_ordered(Kind::History(wire::HistoryQuery { key, max_version, limit })).await?;
        Ok(History { changes: answer.history, gaps: answer.gaps })
    }

    async fn read_ordered(&self, query: Kind) -> Result<Answer, Error> {
        check_query(&query)?;
        self.retry(|deadline, _| self.read(&query, true, deadline)).await
    }

    /// `attempt` gets its deadline, and whether it is a retry.
    async fn retry<F>(&self, attempt: impl Fn(Instant, bool) -> F) -> Result<Answer, Error>
    where
        F: Future<Output = Result<Answer, Error>>,
    {
        let (started, mut retries) = (Instant::now(), 0);
        let remaining = || self.timeout.saturating_sub(started.elapsed());
        loop {
            let factor = 1 << retries;
            let result = attempt(Instant::now() + remaining().min(ATTEMPT_TIMEOUT * factor), retries > 0).await;
            if !matches!(result, Err(Error::Unavailable { .. })) {
                return result;
            }
            // A key may have been replaced.
            *self.shared.membership.lock() = None;
            *self.shared.grants.lock() = None;
            if retries == RETRIES || remaining() <= PAUSE * factor {
                return result;
            }
            sleep(PAUSE * factor).await;
            retries += 1;
        }
    }

    async fn read(&self, query: &Kind, ordered: bool, deadline: Instant) -> Result<Answer, Error> {
        let membership = &self.membership(deadline).await?;
        let query = &Bytes::from(wire::Query { nonce: nonce()?, ordered, kind: Some(query.clone()) }.encode_to_vec());
        let call = |mut stub: Stub| async move {
            let signed = stub.read(wire::ReadRequest { query: query.clone() }).await?.into_inner();
            from_data_validator(signed, Purpose::Answer, query, membership)
        };
        decode(self.shared.cell.agree(deadline, call, same_payload).await?)
    }

    async fn submit(&self, body: &Bytes, deadline: Instant) -> Result<Answer, Error> {
        let (membership, id) = (&self.membership(deadline).await?, &sha256(body));
        let write = &wire::Write {
            grants: self.grants(membership, deadline).await?.into(),
            body: Some(self.shared.signer.sign(Purpose::Write, membership.cell.as_bytes(), body.clone())),
        };
        let call = |mut stub: Stub| async move {
            from_data_validator(stub.submit(write.clone()).await?.into_inner(), Purpose::Receipt, id, membership)
        };
        decode(self.shared.cell.agree(deadline, call, same_payload).await?)
    }

    async fn membership(&self, deadline: Instant) -> Result<Arc<Membership>, Error> {
        if let Some(known) = self.shared.membership.lock().clone() {
            return Ok(known);
        }
        let id = &self.shared.id;
        let call = |stub| async move {
            let status = describe(stub).await?;
            let membership = status.membership.ok_or_else(|| Status::unavailable("it has not joined a cell"))?;
            check_membership(&membership)?;
            if !id.is_empty() && membership.cell != *id {
                return Err(Status::invalid_argument(format!("the cell is {:?}, not {id:?}", membership.cell)));
            }
            Ok(membership)
        };
        let [membership, _] = self.shared.cell.agree(deadline, call, Membership::eq).await?;
        Ok(Arc::clone(self.shared.membership.lock().insert(Arc::new(membership))))
    }

    async fn grants(&self, membership: &Membership, deadline: Instant) -> Result<[Signed; 2], Error> {
        if let Some(known) = self.shared.grants.lock().clone() {
            return Ok(known);
        }
        let call = |mut stub: Stub| async move {
            let request = wire::EnrollRequest { public_key: self.shared.signer.public_key() };
            let grant = stub.enroll(request).await?.into_inner();
            Purpose::Grant.signer(membership.cell.as_bytes(), &grant, membership).ok_or_else(bad_signature)?;
            Ok(grant)
        };
        let grants = self.shared.cell.agree(deadline, call, same_payload).await?;
        Ok(self.shared.grants.lock().insert(grants).clone())
    }
}

async fn describe(stub: Stub) -> Result<ValidatorStatus, Status> {
    Ok(stub.max_decoding_message_size(MAX_STATUS_BYTES).describe(wire::GetStatusRequest {}).await?.into_inner())
}

fn from_data_validator(signed: Signed, purpose: Purpose, context: &[u8], cell: &Membership) -> Result<Signed, Status> {
    purpose.signer(context, &signed, cell).filter(|member| !member.witness).ok_or_else(bad_signature)?;
    Ok(signed)
}

fn bad_signature() -> Status {
    Status::data_loss("its signature is not valid for this request")
}

fn decode([signed, _]: [Signed; 2]) -> Result<Answer, Error> {
    Answer::decode(signed.payload).map_err(|error| Error::Unavailable { details: error.to_string() })
}
