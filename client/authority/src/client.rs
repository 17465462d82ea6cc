//! The requests of the client, and their retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use thermocline_proto::authority::v1::authority_restore_client::AuthorityRestoreClient;
use thermocline_proto::authority::v1::query::Kind;
use thermocline_proto::authority::v1::{self as wire, Answer, Membership, Signed, ValidatorStatus};
use thermocline_proto::v1::RecordType;
use thermocline_security::{Authenticated, Dialer};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::cell::{self, Cell, Stub, nonce, same_payload};
use crate::signing::{Purpose, Signer, random, sha256};
use crate::validation::{check_membership, check_query, check_shipment, check_write_size};
use crate::{
    Change, ChangeKind, Error, ExportCursor, ExportPage, Gap, KeyVersion, Position, ScanPage, ScanQuery, Shipment,
};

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
    /// Retention has dropped the key's records below this version. 0 if `changes` ends before it reaches any such limit.
    pub pruned_below: u64,
}

/// Whether a change stands for a put whose value was lost with an earlier cell.
#[must_use]
pub fn is_lost(change: &Change) -> bool {
    change.kind() == ChangeKind::Delete && change.r#type() == RecordType::Archived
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

    /// The cell's id, as two validators report it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn id(&self) -> Result<String, Error> {
        Ok(self.membership(Instant::now() + self.timeout.min(ATTEMPT_TIMEOUT)).await?.cell.clone())
    }

    /// Applies a shipment at most once. Its `after` should be a position that the range has already reached.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ship(&self, shipment: Shipment) -> Result<Shipped, Error> {
        check_shipment(&shipment)?;
        let body = encode(wire::WriteBody { shipment: Some(shipment), ..Default::default() })?;
        let answer = self.retry(|deadline, _| self.submit(&body, deadline)).await?;
        Ok(if answer.applied { Shipped::Applied } else { Shipped::Conflict })
    }

    /// The positions that cover a range, in key order. Linearizable.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn positions(&self, start: Bytes, end: Bytes) -> Result<Vec<Position>, Error> {
        Ok(self.positions_and_floor(start, end).await?.0)
    }

    /// As [`positions`](Self::positions), with the version that a shipment to a restored cell must exceed, or 0.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn positions_and_floor(&self, start: Bytes, end: Bytes) -> Result<(Vec<Position>, u64), Error> {
        let answer = self.read_ordered(Kind::Positions(wire::PositionsQuery { start, end })).await?;
        Ok((answer.positions, answer.version_floor))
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
    /// [`Error::Gap`] if the cell may have missed that record, and [`Error::Pruned`] if it has dropped it. See also [`Error`].
    pub async fn get(&self, key: Bytes, version: Option<u64>) -> Result<Option<Change>, Error> {
        let version = version.unwrap_or(u64::MAX);
        let History { mut changes, gaps, pruned_below } = self.history_with_gaps(key, version, 1).await?;
        if version < pruned_below {
            return Err(Error::Pruned { below: pruned_below });
        }
        if let Some(&Gap { after, before }) = gaps.iter().find(|gap| gap.after < version && version < gap.before) {
            return Err(Error::Gap { after, before });
        }
        if let Some(lost) = changes.last().filter(|change| is_lost(change)) {
            return Err(Error::Lost { version: lost.version });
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
        let Answer { history: changes, mut gaps, pruned_below, .. } = answer;
        gaps.retain(|gap| gap.before > pruned_below);
        Ok(History { changes, gaps, pruned_below })
    }

    /// A page of the records that a range had at a height. They may have expired. To continue, repeat the query with the page's
    /// `height` and `next`. A scan at the current height is linearizable.
    ///
    /// # Errors
    /// [`Error::HeightPruned`] if the height is no longer retained. See also [`Error`].
    pub async fn scan(&self, query: ScanQuery) -> Result<ScanPage, Error> {
        let answer = self.read_page(query.cursor.is_empty(), Kind::Scan(query)).await?;
        answer.scan.ok_or(Error::HeightPruned { oldest: answer.oldest_height })
    }

    /// A page of the cell's whole state. `None` starts at the current height, and a page's `next` continues. Retention pauses until
    /// two minutes after the last call.
    ///
    /// # Errors
    /// [`Error::HeightPruned`] if retention has resumed since the first page. See also [`Error`].
    pub async fn export(&self, cursor: Option<ExportCursor>) -> Result<ExportPage, Error> {
        let answer = self.read_page(cursor.is_none(), Kind::Export(wire::ExportQuery { cursor })).await?;
        answer.export.ok_or(Error::HeightPruned { oldest: answer.oldest_height })
    }

    /// Loads a page of an export into a cell without other history, and returns the index of the next page that it needs. A repeated
    /// page has no effect. Later shipments must go above the `version_floor` that came with the first page.
    ///
    /// # Errors
    /// [`Error::NotRestorable`] if the cell has other history, or a page was skipped. See also [`Error`].
    pub async fn restore(&self, page: ExportPage, version_floor: u64) -> Result<u64, Error> {
        let body = encode(wire::WriteBody { restore: Some(page), version_floor, ..Default::default() })?;
        let answer = self.retry(|deadline, _| self.submit_page(&body, deadline)).await?;
        if answer.applied { Ok(answer.next_page) } else { Err(Error::NotRestorable) }
    }

    /// Later pages name their height, so they need a block only to wait for a validator that lags.
    async fn read_page(&self, is_first: bool, query: Kind) -> Result<Answer, Error> {
        check_query(&query)?;
        self.retry(|deadline, is_retry| self.read(&query, is_first || is_retry, deadline)).await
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
        decode(self.shared.cell.agree(deadline, cell::stub, call, same_payload).await?)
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
        decode(self.shared.cell.agree(deadline, cell::stub, call, same_payload).await?)
    }

    async fn submit_page(&self, body: &Bytes, deadline: Instant) -> Result<Answer, Error> {
        let (membership, id) = (&self.membership(deadline).await?, &sha256(body));
        let call = |mut stub: AuthorityRestoreClient<Authenticated>| async move {
            let signed = stub.restore(wire::RestoreRequest { body: body.clone() }).await?.into_inner();
            from_data_validator(signed, Purpose::Receipt, id, membership)
        };
        decode(self.shared.cell.agree(deadline, cell::restore_stub, call, same_payload).await?)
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
        let [membership, _] = self.shared.cell.agree(deadline, cell::stub, call, Membership::eq).await?;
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
        let grants = self.shared.cell.agree(deadline, cell::stub, call, same_payload).await?;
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

fn encode(body: wire::WriteBody) -> Result<Bytes, Error> {
    let body = wire::WriteBody { nonce: nonce()?, ..body }.encode_to_vec();
    check_write_size(&body)?;
    Ok(body.into())
}

fn decode([signed, _]: [Signed; 2]) -> Result<Answer, Error> {
    Answer::decode(signed.payload).map_err(|error| Error::Unavailable { details: error.to_string() })
}
